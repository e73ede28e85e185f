//! Checks of `anser counter`, `map`, `set`, `sorted-set` and `list`.

use super::anser;
use anser_testkit::TestCluster;

/// Each command, in which `@` stands for the start of a key, with its exit status and output.
const COMMANDS: [(&str, i32, &str); 26] = [
    ("counter get @n", 1, ""),
    ("counter add @n 5", 0, "5\n"),
    ("counter add @n -7 --consistency all --json", 0, "{\"value\":-2}\n"),
    ("counter get @n", 0, "-2\n"),
    ("set add @s b a -1 --ttl 1h", 0, "3\n"),
    ("set remove @s -1 c --json", 0, "{\"removed\":1}\n"),
    ("set members @s", 0, "a\nb\n"),
    ("set contains @s c", 1, "false\n"),
    ("set members @none --json", 1, "{\"items\":[]}\n"),
    ("set len @none", 0, "0\n"),
    ("get @s", 0, r#"{"type":"set","items":["a","b"]}"#),
    ("map set @m f 1 g two", 0, "2\n"),
    ("map increment @m f -3", 0, "-2\n"),
    ("map all @m", 0, "f\t-2\ng\ttwo\n"),
    ("map get @m h --json", 1, "{\"value\":null}\n"),
    ("list push @l b c d", 0, "3\n"),
    ("list push @l a --front", 0, "4\n"),
    ("list pop @l", 0, "d\n"),
    ("list set @l -1 e", 0, ""),
    ("list range @l -2", 0, "b\ne\n"),
    ("list range @l 7 9", 0, ""),
    ("sorted-set add @z -- a 1.5 b -inf", 0, "2\n"),
    ("sorted-set increment @z a -2", 0, "-0.5\n"),
    ("sorted-set range @z --json", 0, "{\"items\":[[\"b\",\"-inf\"],[\"a\",-0.5]]}\n"),
    ("sorted-set top @z 1", 0, "a\t-0.5\n"),
    ("sorted-set rank @z c", 1, ""),
];

pub fn commands_print_their_results(cluster: &TestCluster, keyspace: &str) {
    for (line, status, expected) in COMMANDS {
        let output = anser(cluster, &line.replace('@', &format!("{keyspace}/cli-")));
        assert_eq!((output.code, output.text().as_str()), (status, expected), "{line}: {}", output.err);
    }
}

pub fn bad_input_is_refused(cluster: &TestCluster) {
    for (line, expected) in [
        ("counter add cli-s 1", "holds a set"),
        ("counter add cli-n -9223372036854775808", "64-bit"),
        ("counter add cli-n 1.5", "invalid value"),
        ("counter add guarded/n 1", "--blind supersede"),
        ("counter add nowhere/n 1", "no keyspace"),
        ("map set cli-m f 1 g", "pairs"),
        ("sorted-set add cli-z 1 a", "MEMBER, then SCORE"),
        ("set greeting hello", "anser put KEY VALUE"),
    ] {
        anser(cluster, line).refused(2, &[expected]);
    }
}
