using System.CommandLine;
using Regatta.Cli.Input;

namespace Regatta.Cli.Help;

/// <summary>
/// Lists every command with its summary and examples, grouped by task as in <c>regatta --help</c>. Add an entry here for each new command.
/// </summary>
internal static class CommandHelpIndex
{
    public static readonly IReadOnlyList<(string Task, CommandHelpEntry[] Entries)> Groups =
    [
        ("Run nodes",
        [
            new("dev", "Try Regatta: run whole sites on this machine", "--sites eu,us,asia"),
            new("dev set", "Stop, cut off, delay or restore a site", "eu down", "asia 150ms", "'*' up"),
            new("leader", "Run a node of the leader site", "--data-dir data --site-name eu", "--config node.yaml"),
            new("follower", "Run a node of a follower site", "--data-dir data --join $TOKEN", "--config node.yaml"),
        ]),
        ("Work with data",
        [
            new("kv", "Read, write and watch keys"),
            new("kv get", "Print a key or a range of keys", "greeting", "--prefix shop/ -t prices --consistency global"),
            new("kv list", "List the keys and subfolders of a folder", "shop/"),
            new("kv put", "Write or edit a key", "greeting hello", "shop/sale.json @sale.json -m \"Start the sale\"", "greeting --edit"),
            new("kv del", "Delete a key or a range of keys", "greeting", "--prefix logs/"),
            new("kv txn", "Run a transaction", "transfer.txt"),
            new("kv watch", "Print changes as they happen", "--prefix shop/", "--all -o jsonl --position-file feed.position"),
            new("kv history", "Show who changed a key, when and why", "shop/sale.json"),
            new("table", "Create, inspect and revert tables"),
            new("table create", "Create a table", "prices"),
            new("table delete", "Delete a table at every site", "prices"),
            new("table list", "List tables with their size and replication", "--watch"),
            new("table log", "Show who changed a table, when and why", "prices"),
            new("table revert", "Undo changes to a key, a prefix or a table",
                "prices shop/sale.json", "prices --to 90m --dry-run", "prices --prefix shop/ --to 42"),
            new("table hash", "Check that all nodes have the same data", "prices"),
            new("table adopt", "Replace a fenced table with the leader site's copy", "prices --dry-run"),
            new("table move-leader", "Make another node the table's Raft leader", "prices --to 2"),
            new("table purge", "Erase a table's history at every site", "prices --through 42"),
            new("lease", "Let keys expire"),
            new("lease grant", "Create a lease", "30s"),
            new("lease renew", "Reset a lease to its full TTL", "$LEASE"),
            new("lease revoke", "End a lease and delete its keys", "$LEASE"),
            new("lease list", "List all leases, or the keys of one", "", "$LEASE"),
            new("lock", "Run a command while holding a lock", "nightly -- ./report.sh"),
            new("export", "Write keys to a file or a directory",
                "prices.jsonl -t prices", "--dir config --prefix shop/", "--admin site.yaml"),
            new("import", "Read keys from an export, CSV, JSON or a dump", "prices.jsonl -t prices",
                "prices.csv --format csv --key-column sku --dry-run"),
        ]),
        ("Ship configuration",
        [
            new("apply", "Make keys match files, in one revision",
                "config --prefix shop/ --prune -m \"Double the pool\"", "--admin site.yaml --prune --dry-run"),
            new("diff", "Compare keys with files, revisions, tables or sites", "config --prefix shop/", "--from-revision 41"),
            new("sync", "Keep a directory up to date with keys", "live --prefix nginx/ --exec \"nginx -s reload\""),
            new("release", "Roll out changes to one group of sites at a time"),
            new("release init", "Turn on staged releases, or replace the plan", "flags --plan plan.yaml"),
            new("release start", "Review and release the draft's changes", "flags --dry-run", "flags -m \"Double the limit\""),
            new("release status", "Show the progress of the latest release", "flags --watch"),
            new("release approve", "Allow the release into the next ring", "flags"),
            new("release promote", "Skip the rest of the bake time", "flags --from canary"),
            new("release pause", "Keep the release in its current ring", "flags"),
            new("release resume", "Continue a paused or held release", "flags"),
            new("release abort", "Take back the release in progress", "flags -m \"Errors at the canary\""),
            new("release rollback", "Undo the last completed release", "flags"),
            new("release hotfix", "Change a key in all rings at once", "flags kill/checkout on", "flags kill/checkout --lift"),
            new("release log", "Show past steps, or the changes of one release", "flags", "flags --release 7"),
            new("release remove", "Turn off staged releases", "flags"),
        ]),
        ("Operate",
        [
            new("status", "Check that all sites are healthy", "", "--wait 1m", "--bundle report.zip"),
            new("top", "Show the busiest tables and keys", "--once"),
            new("site", "Create, list, promote and recover sites"),
            new("site init", "Create a new leader site", "--data-dir data", "--config node.yaml --admin root"),
            new("site list", "List sites and how far they lag", "--problems"),
            new("site invite", "Print join tokens for a new site", "asia --nodes asia.example.com", "asia --admit"),
            new("site promote", "Make this site the leader site", "--context us", "--context us --force --dry-run"),
            new("site recover", "Rebuild a site from one node's disk", "--data-dir /var/lib/regatta --dry-run"),
            new("site surplus", "Show the writes that a promotion discarded", "-t prices"),
            new("site witnesses", "List or name the sites that prevent two leader sites", "eu,us,asia"),
            new("site forget", "Remove a site that is gone for good", "asia"),
            new("node", "Add, replace and remove the nodes of a site"),
            new("node list", "List the nodes of the site", ""),
            new("node config", "Print the settings of a running node", "--endpoints eu-1:8443"),
            new("node add", "Add, replace or move a node", "4=eu-4:8445", "4=eu-4:8445 --replace 3"),
            new("node remove", "Remove a node", "3"),
            new("backup", "Back up and restore tables"),
            new("backup create", "Back up tables", "s3://backups/regatta"),
            new("backup list", "List backups and their tables", "s3://backups/regatta"),
            new("backup verify", "Check the files of a backup", "s3://backups/regatta"),
            new("backup restore", "Restore tables from a backup", "s3://backups/regatta --tables prices --as old-prices"),
            new("backup prune", "Delete old backups", "s3://backups/regatta --keep 10"),
            new("limit", "Limit table sizes, write rates and the tables of a site"),
            new("limit set", "Set or remove a limit", "table-size prices 500MiB", "write-rate app 100/s", "site-tables asia prices,flags"),
            new("limit list", "List limits", "", "table-size"),
            new("migrate", "Move a running etcd cluster into a table"),
            new("migrate start", "Copy etcd and follow its changes", "default --from etcd-1:2379"),
            new("migrate finish", "Verify the copy and make it writable", "default --from etcd-1:2379"),
        ]),
        ("Connect and secure",
        [
            new("login", "Sign in with your identity provider", "--endpoints https://eu-1:8443", "--logout"),
            new("context", "Save connections and switch between them"),
            new("context set", "Save a connection, or switch to one", "eu --endpoints eu-1:8443 --cacert ca.crt", "eu"),
            new("context list", "List contexts", ""),
            new("context delete", "Delete a context", "eu"),
            new("access", "Grant rights and create tokens"),
            new("access grant", "Grant rights", "alice prices read,write --prefix shop/"),
            new("access revoke", "Remove a rule, or revoke a certificate", "alice prices --prefix shop/", "--certificate alice.crt '*'"),
            new("access list", "List access rules", ""),
            new("access token", "Create and delete tokens"),
            new("access token create", "Create a token for an identity", "ci --ttl 90d"),
            new("access token delete", "Delete one or all tokens of an identity", "ci", "ci --id 9f86d081884c7d65"),
            new("certs", "Create TLS certificates"),
            new("certs create", "Create a CA, and node and client certificates", "--site eu --nodes eu-1,eu-2,eu-3 --clients root"),
            new("completion", "Set up tab completion for your shell", "bash"),
        ]),
    ];

    /// <summary>Returns the command's full name without "regatta", such as "kv get".</summary>
    public static string GetPath(Command command) => command.FullName()["regatta".Length..].TrimStart();

    public static CommandHelpEntry GetEntry(Command command) => Groups.SelectMany(static group => group.Entries).FirstOrDefault(
        entry => entry.CommandPath == GetPath(command))
        ?? throw new KeyNotFoundException($"{nameof(CommandHelpIndex)} lacks {command.FullName()}");

    /// <param name="ExampleArguments">One string per example, containing the arguments that follow the command's name.</param>
    internal sealed record CommandHelpEntry(string CommandPath, string Summary, params string[] ExampleArguments)
    {
        public IEnumerable<string> Examples => ExampleArguments.Select(arguments => $"regatta {CommandPath} {arguments}".TrimEnd());
    }
}
