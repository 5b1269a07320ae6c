//! The replacement for sudo and su in an ordinary user's sandbox.

use super::fixture::require_sandbox;
use crate::common::User;
use crate::common::table::check_table;

const ROWS: &str = r#"
sudo printf '[%s]' 'a b' '' -u => [a b][][-u]
sudo sh -c 'exit 7'; echo $? => 7
echo text | sudo tee /etc/ocfs2/file >/dev/null; cat /etc/ocfs2/file => text
A=kept sudo -E -H -S -n -u root -- B=set printenv A B HOME => kept set /root

sudo -u nobody echo ran 2>/dev/null; echo $? => 1
sudo -i 2>/dev/null; echo $? => 1
sudo --user=root echo ran 2>/dev/null; echo $? => 1
sudo A=b 2>/dev/null; echo $? => 1
sudo -u 2>/dev/null; echo $? => 1
sudo 2>/dev/null; echo $? => 1
sudo -u nobody true 2>&1 | grep -o 'supports only' => supports only

sudo su -c 'echo "a  b" >/etc/ocfs2/su; exit 3'; echo $? => 3
cat /etc/ocfs2/su => a b
sudo su - root -c pwd => /root
su root --command='echo $USER' -s /bin/sh => root
echo 'echo input' | sudo /bin/su => input

su nobody -c true 2>&1 | grep -c 'supports only' => 1
su -c 2>&1 | grep -c 'supports only' => 1
su -g root 2>&1 | grep -c 'supports only' => 1
"#;

/// Root's sandbox keeps the host's sudo.
#[test]
#[ignore = "host tier: needs root, to switch to another user"]
fn sudo_runs_a_command_or_refuses() {
    require_sandbox(User::Nobody);

    let (_env, command) = User::Nobody.command(&[]);
    check_table(command, ROWS);
}
