//! The replacement for sudo and su in an ordinary user's sandbox.

use super::{can_run, check_table};
use crate::common::{User, for_each_user};

const ROWS: &str = r#"
sudo printf '[%s]' 'a b' '' -u; sudo sh -c 'exit 7'; echo $? => [a b][][-u]7
echo text | sudo tee /etc/ocfs2/file >/dev/null; cat /etc/ocfs2/file => text
A=kept sudo -E -H -S -n -u root -- B=set printenv A B HOME => kept set /root
for words in '-u nobody echo ran' '-i' '--user=root echo ran' 'A=b' '-u' ''; do sudo $words 2>/dev/null; echo $?; done => 1 1 1 1 1 1
sudo -u nobody true 2>&1 | grep -o 'supports only' => supports only
sudo su -c 'echo "a  b" >/etc/ocfs2/su; exit 3'; echo $?; cat /etc/ocfs2/su => 3 a b
sudo su - root -c pwd; su root --command='echo $USER' -s /bin/sh; echo 'echo input' | sudo /bin/su => /root root input
for words in 'nobody -c true' '-c' '-g root'; do su $words 2>&1 | grep -c 'supports only'; done => 1 1 1
"#;

fn sudo_runs_a_command_or_refuses(user: User) {
    // Root's sandbox keeps the host's sudo.
    if user.is_root() || !can_run(user) {
        return;
    }
    let (_env, command) = user.command(&[]);
    check_table(command, ROWS);
}
for_each_user!(sudo_runs_a_command_or_refuses);
