namespace Regatta.Cli.Input;

/// <summary>Hints for words that people type because they know kubectl, Consul or etcdctl.</summary>
internal static class Habits
{
    /// <param name="command">Such as "regatta kv".</param>
    /// <param name="word">An argument or option that the command does not know.</param>
    public static string? Hint(string command, string word) => (command, word) switch
    {
        ("regatta", "get" or "ls" or "list") => "`regatta kv get KEY` reads a key, and `regatta kv ls` lists keys",
        ("regatta", "put" or "del" or "edit" or "watch" or "history") => $"use `regatta kv {word}`",
        ("regatta" or "regatta kv" or "regatta table", "undo" or "rollback" or "revert") =>
            "`regatta kv revert KEY` undoes a change to one key, and `regatta table revert` to a whole table",
        ("regatta apply" or "regatta diff", "-f" or "--filename") => $"the path needs no flag: `{command} PATH`",
        ("regatta kv get" or "regatta kv del", "-recurse" or "--recurse" or "--recursive") =>
            "use --prefix for all keys that begin with KEY",
        ("regatta site promote", [not '-', ..]) =>
            "select the site to promote with --context or --endpoints; `regatta context list` shows your contexts",
        ("regatta apply", "--override-guards") => "apply to TABLE@draft, then run `regatta release start TABLE --override-guards`",
        ("regatta release", "approve") => "use `regatta release promote TABLE`",
        ("regatta release", "cancel" or "stop" or "undo") =>
            "`regatta release abort TABLE` takes back a release in progress, and `regatta release rollback TABLE` a completed one",
        _ => null,
    };
}
