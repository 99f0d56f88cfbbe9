using Regatta.Cli.Commands.Kv;
using Regatta.Cli.Running;
using Regatta.Cli.Settings;

namespace Regatta.Cli.Docs;

/// <summary>The text of the general chapters of the CLI reference (docs/reference/cli.md), which describe no single command.</summary>
internal static class ReferenceSections
{
    public static string Before { get; } = $"""

        Results are written to standard output; errors, questions and progress to standard error. An error
        has one line that says what is wrong, and a second one that says what to do. Only the progress bar
        uses colours, and only in a terminal.

        ## Exit codes

        | Code | |
        |---|---|
        {string.Join('\n', ExitCode.Meanings.Select(row => $"| {row.Code} | {row.Meaning} |"))}

        ## Environment

        | Variable | |
        |---|---|
        {string.Join('\n', ClientVariables.All.Select(row => $"| `{row.Variable}` | {row.Meaning} |"))}

        Flags override variables. `regatta leader` and `regatta follower` also read every option of the node from the environment.

        ## Output formats

        `-o` selects the format. The default is `simple` for the `kv` commands, and `table` for `table
        list`, `cluster members` and `cluster status`.

        | Format | |
        |---|---|
        | `table` | columns with headings, for people; values are shortened to 60 characters |
        | `json` | one JSON document |
        | `jsonl` | one JSON object per line; `kv load` reads what `kv range -o jsonl` prints |
        | `simple` | fields separated by tabs; `kv get KEY` prints only the value, unchanged, and a line feed |

        Keys and values are bytes. In `table` and `simple`, bytes that are not printable UTF-8 are escaped
        as `\n`, `\t`, `\r`, `\\` and `\xNN`; with `--escaped`, arguments use the same escapes. In JSON,
        UTF-8 is a string (`key`, `value`), other bytes are base64 (`key_b64`, `value_b64`).

        """;

    public static string After { get; } = $"""

        ## The configuration of a node

        Each option of `regatta leader` and `regatta follower` has four sources. The first one that sets it wins:

        1. the flag: `--api.address http://127.0.0.1:8443`
        2. the environment: `REGATTA_API_ADDRESS=...`, the name in upper case, with `_` for dots and dashes
           (or the name in Go Regatta, `API.ADDRESS`)
        3. the file given with `--config` (or `REGATTA_CONFIG`)
        4. the default

        All values are checked, also those that are overridden. Unknown options in the file, and unknown
        variables that start with `REGATTA_`, are errors; variables that Kubernetes sets for services, such
        as `REGATTA_SERVICE_HOST`, are ignored. `--print-config` prints the values in effect and their
        sources. The file is YAML or JSON, with full or nested names:

        ```yaml
        data-dir: /var/lib/regatta
        api:
          address: http://127.0.0.1:8443
        tables.names: [policies, flags]
        limits.max-value-bytes: 1MiB
        ```

        SIGTERM and Ctrl-C stop a node cleanly within 10 seconds: it finishes running requests and transfers
        its leaderships to other nodes; the exit code is 0. A second Ctrl-C stops it at once; acknowledged
        writes are on disk anyway. After a disk failure a node stops by itself, prints the reason, and the
        exit code is 1.

        ## Files of `kv load` and `kv dump`

        JSON lines: one object per line with `key` or `key_b64`, and `value` or `value_b64`. Revisions, as
        printed by `kv range -o jsonl`, are ignored; other fields are refused. `kv dump` writes the keys in
        order and with a fixed encoding, so equal tables give equal files.

        ## Transactions as text

        `kv txn` reads three sections, which start with the lines `compares:`, `success:` and `failure:`.
        Without these lines, empty lines separate the sections, as in etcdctl. Lines that start with `#` are
        comments.

        ```
        {KvTxnCommand.Example}
        ```

        | Line | |
        |---|---|
        | `value(KEY) = VALUE` | compares bytes; also `!=`, `<` and `>`. Always false if the key does not exist |
        | `version(KEY) = N`, `create(KEY) = N`, `mod(KEY) = N` | as in etcd; 0 if the key does not exist |
        | `exists(KEY)`, `missing(KEY)` | whether the key exists |
        | `put KEY VALUE [--prev-kv]` | |
        | `get KEY [RANGE_END] [--prefix] [--limit N] [--keys-only] [--count-only]` | |
        | `del KEY [RANGE_END] [--prefix] [--prev-kv] [--count]` | |

        A compare with `(KEY, RANGE_END)` is true if it is true for every key of the range, and the range is
        not empty. Quote words with blanks or punctuation: `'...'` without escapes, `"..."` with the escapes
        `\n`, `\t`, `\r`, `\\`, `\"` and `\xNN`. The first line of the output is `SUCCESS` or `FAILURE`, the
        section that was executed; the exit code is 0 for both.

        ## Ports of `regatta dev`

        With base port P (8443 unless given): clients P, replication P+1, peers P+2, REST (`/healthz`,
        `/readyz`, `/metrics`) P+3, etcd's clients P+4 (2379 with the default P). The second node of the
        leader site begins at P+10, the third at P+20; follower sites begin at P+100, P+200. With
        `--base-port 0` the system chooses, except for the ports that others must know beforehand, those of
        the peers and, with follower sites, of replication: they are looked for between 21000 and 32000 and
        may, rarely, be gone when the node wants them; it says so then.

        ## Completion

            source <(regatta completion bash)
            source <(regatta completion zsh)
            regatta completion fish | source
        """;
}
