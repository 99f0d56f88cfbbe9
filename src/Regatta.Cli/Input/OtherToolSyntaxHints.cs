namespace Regatta.Cli.Input;

/// <summary>Suggests the Regatta equivalent when a user types a command or option from kubectl, Consul or etcdctl.</summary>
internal static class OtherToolSyntaxHints
{
    public static string? Find(string command, string word) => (command, word) switch
    {
        ("regatta", "get" or "ls" or "list") => "`regatta kv get KEY` reads a key, and `regatta kv ls` lists keys",
        ("regatta", "put" or "del" or "watch" or "history") => $"use `regatta kv {word}`",
        ("regatta" or "regatta kv" or "regatta table", "undo" or "rollback" or "revert") =>
            "`regatta table revert TABLE KEY` undoes a change to one key; without KEY, it reverts the whole table",
        ("regatta" or "regatta kv", "edit") => "use `regatta kv put KEY --edit`",
        ("regatta kv", "export" or "import") => $"use `regatta {word}`",
        ("regatta", "version") => "use `regatta --version`",
        ("regatta context", "use") => "`regatta context set NAME` switches to a context",
        (_, "-t" or "--table") when command.Split(' ') is [_, "table" or "release" or "migrate", not "list"] =>
            $"the table is the first argument: `{command} TABLE`",
        ("regatta apply" or "regatta diff", "-f" or "--filename") => $"the path needs no flag: `{command} PATH`",
        ("regatta kv get" or "regatta kv del", "-recurse" or "--recurse" or "--recursive") =>
            "use --prefix PREFIX for all keys that begin with a prefix",
        ("regatta site promote", [not '-', ..]) =>
            "select the site to promote with --context or --endpoints; `regatta context list` shows your contexts",
        ("regatta apply", "--override-guards") => "apply to TABLE@draft, then run `regatta release start TABLE --override-guards`",
        ("regatta release", "diff") => "`regatta release start TABLE --dry-run` shows the changes in the draft",
        ("regatta release", "cancel" or "stop" or "undo") =>
            "`regatta release abort TABLE` takes back a release in progress, and `regatta release rollback TABLE` a completed one",
        _ => null,
    };
}
