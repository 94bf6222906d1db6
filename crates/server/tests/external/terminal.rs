//! Commands that behave differently on a terminal. Python provides the pseudo-terminal.

use courant_e2e::broker::{Broker, until};

/// A terminal of so many columns; what a command shows there.
const TERMINAL: &str = "import fcntl, os, pty, struct, sys, termios
pid, terminal = pty.fork()
if pid == 0:
    fcntl.ioctl(0, termios.TIOCSWINSZ, struct.pack('HHHH', 24, int(sys.argv[1]), 0, 0))
    os.execvp('courant', ['courant'] + sys.argv[2:])
shown = b''
try:
    while True:
        more = os.read(terminal, 1000)
        if not more: break
        shown += more
except OSError: pass
os.waitpid(pid, 0)
print(shown.decode().replace('\\r', ''), end='')";

fn on_terminal(broker: &Broker, columns: u16, arguments: &str) -> String {
    std::fs::write(broker.folder().join("terminal.py"), TERMINAL).unwrap();
    let line = format!("python3 terminal.py {columns} {arguments}");
    broker.shell(&line).success().unwrap()
}

#[test]
fn a_list_has_all_its_columns() {
    let broker = Broker::start();
    for line in [
        "declare queue q --max-length 5",
        "declare queue r --message-ttl 1h",
        "declare exchange x --kind topic",
        "declare exchange y --kind hash",
        "bind exchange:x queue:q --key a.*",
        "bind exchange:y exchange:x --weight 7",
    ] {
        broker.done(line);
    }
    let bindings = "From  Queue  Exchange  Key  Weight\n\
                    x     q                a.*\n\
                    y            x                   7\n";
    assert_eq!(broker.done("ls bindings"), bindings);
    let queues = broker.done("ls queues --wide");
    let titles: Vec<&str> = queues.lines().next().unwrap().split_whitespace().collect();
    let all =
        ["Queue", "Ready", "Unacked", "Size", "Consumers", "Delayed", "max_length", "message_ttl"];
    assert_eq!(titles, all);
    assert_eq!(on_terminal(&broker, 200, "ls queues --wide"), queues);
    let narrow = on_terminal(&broker, 45, "ls queues --wide");
    let lines: Vec<&str> = narrow.lines().collect();
    assert_eq!(lines[0], "Queue  Ready  Unacked  Size  Consumers", "{narrow}");
    let fix = "To see everything, add \"| less -S\" to the command.";
    assert_eq!(lines[3..], ["", "Not shown: Delayed, max_length, message_ttl", fix], "{narrow}");
}

#[test]
fn what_goes_into_no_queue_is_explained() {
    let broker = Broker::start();
    broker.done("declare exchange logs");
    broker.done("declare topic news");
    let told = |line: &str| on_terminal(&broker, 200, line);
    let start = "1 message confirmed, 1 not routed to any queue: ";
    let said = format!("{start}exchange:logs has no bindings. Add one with \"courant bind\"\n");
    assert_eq!(told("pub exchange:logs x -k info"), said);
    assert_eq!(told("pub topic:news x"), format!("{start}topic:news has no subscribers\n"));
    let live = broker.begin("sub topic:news --live");
    until("it listens", || !broker.json("ls subscriptions topic:news --json").is_empty());
    assert_eq!(told("pub topic:news x"), format!("{start}topic:news has only live subscribers\n"));
    drop(live);
    broker.done("declare queue errors");
    broker.done("bind exchange:logs queue:errors -k error");
    let why = "no binding of exchange:logs matches the key \"info\". To list its bindings, run: \
               courant ls bindings exchange:logs\n";
    assert_eq!(told("pub exchange:logs x -k info"), format!("{start}{why}"));
    assert_eq!(told("pub exchange:logs x -k error"), "1 message confirmed\n");
    let back = broker.refused("pub exchange:logs x -k info --mandatory", "returned as unroutable");
    assert!(back.ends_with(&format!("1 of 1 message returned as unroutable: {why}")), "{back}");
}

/// A terminal of its own, in which the password is typed; what it shows.
const TYPED: &str = "import os, pty, sys
pid, terminal = pty.fork()
if pid == 0: os.execlp('courant', 'courant', 'user', 'hash')
shown = b''
while not shown.endswith(b'password: '): shown += os.read(terminal, 1000)
os.write(terminal, sys.argv[1].encode())
try:
    while True:
        more = os.read(terminal, 1000)
        if not more: break
        shown += more
except OSError: pass
print(shown.decode().replace('\\r', ''), os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]))";

#[test]
fn a_password_is_not_shown_as_it_is_typed() {
    let broker = Broker::start();
    std::fs::write(broker.folder().join("typed.py"), TYPED).unwrap();
    let shown = broker.shell("python3 typed.py $'correct horse\\n'").success().unwrap();
    assert!(!shown.contains("correct"), "{shown}");
    assert!(shown.contains("$argon2id$") && shown.ends_with(" 0\n"), "{shown}");
    let shown = broker.shell("python3 typed.py $'correct\\x03'").success().unwrap();
    assert!(shown.contains("interrupted") && shown.ends_with(" 1\n"), "{shown}");
}
