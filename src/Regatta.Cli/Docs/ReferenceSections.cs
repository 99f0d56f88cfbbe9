using Regatta.Cli.Commands.Kv;
using Regatta.Cli.Running;
using Regatta.Cli.Settings;

namespace Regatta.Cli.Docs;

/// <summary>The text of the general chapters of the CLI reference (docs/reference/cli.md), which describe no single command.</summary>
internal static class ReferenceSections
{
    public static string Before { get; } = $"""

        Results go to standard output. Errors, prompts and progress go to standard error. An error message
        has two lines: what went wrong, and what to do about it. Colours are used only in a terminal.

        ## Exit codes

        | Code | |
        |---|---|
        {string.Join('\n', ExitCode.Meanings.Select(row => $"| {row.Code} | {row.Meaning} |"))}

        ## Environment

        | Variable | |
        |---|---|
        {string.Join('\n', ClientVariables.All.Select(row => $"| `{row.Variable}` | {row.Meaning} |"))}

        Flags take precedence over environment variables. With `regatta leader` and `regatta follower`, you
        can also set any node option in the environment.

        ## Output formats

        `-o` selects the format. The default is `simple` for the `kv` commands, and `table` for `table
        list`, `node list` and `status`.

        | Format | |
        |---|---|
        | `table` | human-readable columns with headings; values are truncated to 60 characters |
        | `json` | one JSON document |
        | `jsonl` | one JSON object per line; `kv load` reads what `kv range -o jsonl` prints |
        | `simple` | tab-separated fields; `kv get KEY` prints only the raw value and a newline |

        Keys and values are byte strings. In the `table` and `simple` formats, bytes that are not printable
        UTF-8 are escaped as `\n`, `\t`, `\r`, `\\` and `\xNN`. Pass `--escaped` to use the same escapes in
        arguments. In JSON, valid UTF-8 appears as a string (`key`, `value`), and anything else is
        base64-encoded (`key_b64`, `value_b64`).

        """;

    public static string After { get; } = $"""

        ## Node configuration

        `regatta leader` and `regatta follower` read each option from these sources, in order of precedence:

        1. the flag: `--api.address http://127.0.0.1:8443`
        2. the environment: `REGATTA_API_ADDRESS=...`, the name in upper case, with `_` for dots and dashes
           (Go Regatta's form, `API.ADDRESS`, also works)
        3. the file given with `--config` (or `REGATTA_CONFIG`)
        4. the default

        All values are validated, even those that are overridden. Unknown options in the file and unknown
        variables that start with `REGATTA_` are errors, except for Kubernetes service variables such as
        `REGATTA_SERVICE_HOST`. Use `--print-config` to see each effective value and its source. The file
        can be YAML or JSON, with dotted or nested names:

        ```yaml
        data-dir: /var/lib/regatta
        api:
          address: http://127.0.0.1:8443
        tables.names: [policies, flags]
        limits.max-value-bytes: 1MiB
        ```

        On SIGTERM or Ctrl-C, a node shuts down gracefully within 10 seconds. It finishes in-flight
        requests, transfers leadership to other nodes, and exits with code 0. Press Ctrl-C again to stop it
        immediately. Acknowledged writes are already on disk. If its disk fails, a node prints the reason
        and exits with code 1.

        ## File format for `kv load` and `kv dump`

        These commands use JSON Lines. Each line is an object with `key` or `key_b64`, and `value` or
        `value_b64`. The revision fields printed by `kv range -o jsonl` are ignored, and any other field is
        an error. `kv dump` writes keys in order with a fixed encoding, so identical tables produce
        identical files.

        ## Transaction syntax

        `kv txn` reads three sections, headed `compares:`, `success:` and `failure:`. You can also omit the
        headings and separate the sections with blank lines, as in etcdctl. Lines that start with `#` are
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

        A comparison on `(KEY, RANGE_END)` is true if the range is not empty and every key in it matches.
        Quote any word that contains spaces or punctuation. Use `'...'` for literal text, or `"..."` to
        allow the escapes `\n`, `\t`, `\r`, `\\`, `\"` and `\xNN`. The first line of output is `SUCCESS` or
        `FAILURE`, depending on which section ran. The exit code is 0 in both cases.

        ## Ports used by `regatta dev`

        Given a base port P (8443 by default), the first node uses P for clients, P+1 for replication, P+2
        for peers, P+3 for REST (`/healthz`, `/readyz`, `/metrics`) and P+4 for etcd clients (2379 if P is
        the default). The leader site's second and third nodes start at P+10 and P+20, and follower sites
        start at P+100 and P+200. With `--base-port 0`, the operating system assigns the ports. The
        exceptions are peer ports and, if there are follower sites, all ports. Other nodes need to
        know these in advance, so Regatta picks free ports between 21000 and 32000. In the rare case that
        another process takes one first, the node reports an error.

        ## Completion

            source <(regatta completion bash)
            source <(regatta completion zsh)
            regatta completion fish | source
        """;
}
