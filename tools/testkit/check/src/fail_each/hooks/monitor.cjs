// Reports to `uo2cb fail-each` an exception for which Node.js terminates the program.
process.on('uncaughtExceptionMonitor', (error) => {
  const isHandled = process.listenerCount('uncaughtException') > 0 || process.hasUncaughtExceptionCaptureCallback();
  // The exception of a worker becomes an event in its parent.
  if (isHandled || !require('worker_threads').isMainThread) return;

  try {
    const text = error instanceof Error ? String(error) : require('util').inspect(error);
    require('fs').appendFileSync(`${__dirname}/reports/node`, `uo2cb: uncaught exception: ${text}\n`);
  } catch {
    // The runtime's own message must still appear.
  }
});
