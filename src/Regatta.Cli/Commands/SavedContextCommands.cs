using System.CommandLine;
using Regatta.Cli.Input;
using Regatta.Cli.Running;
using Regatta.Cli.Settings;

namespace Regatta.Cli.Commands;

internal static class SavedContextCommands
{
    public static Command Create(CommonCliOptions common, CommandContext context)
    {
        Positional<string> name = new("NAME", "Name of the context.");
        Command set = new("set",
            "Switch to a context, or to none with \"\". With connection options or --table, first saves them under that name, "
                + "replacing what the context had. Without --endpoints, its other settings stay.")
            {
                name,
            };
        common.AddConnectionOptions(set);
        set.Add(common.Table);
        set.SetAction(parsed =>
        {
            SavedContexts contexts = SavedContexts.Load(context.Environment);
            string contextName = parsed.GetValue(name)!;
            SavedContext newContext = new()
            {
                Endpoints = GetExplicitValue(parsed, common.Endpoints),
                Table = GetExplicitValue(parsed, common.Table),
                Cert = GetExplicitPath(parsed, common.TlsCertificateFile),
                Key = GetExplicitPath(parsed, common.TlsKeyFile),
                Cacert = GetExplicitPath(parsed, common.CaCertificateFile),
                TokenFile = GetExplicitPath(parsed, common.TokenFile),
            };
            if (newContext.Endpoints is { } endpoints)
                CommonCliOptions.ParseEndpoints(endpoints);
            // If no endpoints were given, merge the new settings into the existing context. Replacing it would drop its endpoints, and
            // later commands would silently go to localhost.
            if (newContext.Endpoints is null && newContext != new SavedContext()
                && contexts.WithDevSites(context.Environment).FirstOrDefault(entry => entry.Key == contextName).Value is { } existing)
                newContext = newContext.WithDefaults(existing);
            bool hasSettings = newContext != new SavedContext();
            if (hasSettings && contextName.Length == 0)
                throw CommandException.UsageError("the context name is empty", "give a name to save the context under, such as prod");
            if (hasSettings)
                contexts.All[contextName] = newContext;
            else if (contextName.Length > 0)
                contexts.Find(contextName, context.Environment);
            (contexts with { Current = contextName }).Save(context.Environment);
            if (contexts.Current.Length > 0 && contexts.Current != contextName && contextName.Length > 0)
                context.StandardError.WriteLine($"now using context {contextName}; `regatta context set {contexts.Current}` switches back");
            return ExitCode.Ok;
        });

        Command delete = new("delete", "Delete a context, but not the files it refers to.") { name };
        delete.SetAction(parsed =>
        {
            SavedContexts contexts = SavedContexts.Load(context.Environment);
            string contextName = parsed.GetValue(name)!;
            contexts.Find(contextName, context.Environment);
            if (!contexts.All.Remove(contextName))
                throw CommandException.UsageError(
                    $"cannot delete context {contextName}: it is provided by `regatta dev` and is not a saved context",
                    "to stop using it as the current context, run `regatta context set ''`");
            (contexts with { Current = contexts.Current == contextName ? "" : contexts.Current }).Save(context.Environment);
            return ExitCode.Ok;
        });

        Command list = new("list", "List saved contexts.") { common.OutputFormatOption };
        common.SetAction(list, async (run, token) =>
        {
            SavedContexts contexts = SavedContexts.Load(run.Context.Environment);
            IEnumerable<KeyValuePair<string, SavedContext>> entries = contexts.WithDevSites(run.Context.Environment);
            await run.PrintRowsAsync(["name", "current", "endpoints", "table", "cert"], entries.Select(entry => (object[])
            [
                entry.Key, entry.Key == contexts.Current ? "*" : "", entry.Value.Endpoints ?? "", entry.Value.Table ?? "",
                entry.Value.Cert ?? "",
            ]));
        });
        return new Command(
            "context",
            "Manage contexts. A context saves endpoints, certificates, a token and a table under one name.") { set, list, delete };
    }

    private static string? GetExplicitValue(ParseResult parsed, Option<string> option) =>
        parsed.GetResult(option) is { Implicit: false } ? parsed.GetValue(option) : null;

    // Saves an absolute path, because later commands may run in another working directory.
    private static string? GetExplicitPath(ParseResult parsed, Option<string> option) =>
        GetExplicitValue(parsed, option) is { Length: > 0 } path ? Path.GetFullPath(path) : null;
}
