using System.CommandLine;
using Regatta.Cli.Input;
using Regatta.Cli.Running;
using Regatta.Cli.Settings;

namespace Regatta.Cli.Commands;

/// <summary><c>regatta context</c>: manages named sets of connection options (endpoints, credentials, table).</summary>
internal static class ContextCommands
{
    public static Command Create(CommonOptions common, CommandContext context)
    {
        Positional<string> name = new("NAME", "Name of the context.");
        Command set = new("set",
            "Switch to a context, or to none with \"\". With connection options or --table, first saves them under that name, "
                + "replacing what the context had. Without --endpoints, its other settings stay.")
            {
                name,
            };
        common.AddConnection(set);
        set.Add(common.Table);
        set.SetAction(parsed =>
        {
            SavedContexts saved = SavedContexts.Load(context.Environment);
            string wanted = parsed.GetValue(name)!;
            SavedContext given = new()
            {
                Endpoints = Given(parsed, common.Endpoints),
                Table = Given(parsed, common.Table),
                Cert = File(parsed, common.Certificate),
                Key = File(parsed, common.Key),
                Cacert = File(parsed, common.Authorities),
                TokenFile = File(parsed, common.TokenFile),
            };
            // If no endpoints were given, merge the new settings into the existing context. Replacing it would drop its endpoints, and
            // later commands would silently go to localhost.
            if (given.Endpoints is null && given != new SavedContext()
                && saved.WithDevSites(context.Environment).FirstOrDefault(one => one.Key == wanted).Value is { } known)
                given = given.Over(known);
            if (given != new SavedContext())
                saved.All[wanted] = wanted.Length > 0 ? given : throw CommandException.Usage(
                    "the context name is empty", "give a name to save the context under, such as prod");
            else if (wanted.Length > 0)
                saved.Find(wanted, context.Environment);
            (saved with { Current = wanted }).Save(context.Environment);
            if (saved.Current.Length > 0 && saved.Current != wanted && wanted.Length > 0)
                context.Error.WriteLine($"now using context {wanted}; `regatta context set {saved.Current}` switches back");
            return ExitCode.Ok;
        });

        Command delete = new("delete", "Delete a context, but not the files it refers to.") { name };
        delete.SetAction(parsed =>
        {
            SavedContexts saved = SavedContexts.Load(context.Environment);
            string wanted = parsed.GetValue(name)!;
            saved.Find(wanted, context.Environment);
            if (!saved.All.Remove(wanted))
                throw CommandException.Usage(
                    $"cannot delete context {wanted}: it is provided by `regatta dev` and is not a saved context",
                    "to stop using it as the current context, run `regatta context set ''`");
            (saved with { Current = saved.Current == wanted ? "" : saved.Current }).Save(context.Environment);
            return ExitCode.Ok;
        });

        Command list = new("list", "List saved contexts.") { common.Output };
        common.Runs(list, async (run, token) =>
        {
            SavedContexts saved = SavedContexts.Load(run.Context.Environment);
            IEnumerable<KeyValuePair<string, SavedContext>> all = saved.WithDevSites(run.Context.Environment);
            await run.PrintRowsAsync(["name", "current", "endpoints", "table", "cert"], all.Select(one => (object[])
            [
                one.Key, one.Key == saved.Current ? "*" : "", one.Value.Endpoints ?? "", one.Value.Table ?? "", one.Value.Cert ?? "",
            ]));
        });
        return new Command(
            "context",
            "Manage contexts. A context saves endpoints, certificates, a token and a table under one name.") { set, list, delete };
    }

    private static string? Given(ParseResult parsed, Option<string> option) =>
        parsed.GetResult(option) is { Implicit: false } ? parsed.GetValue(option) : null;

    // Saves an absolute path, because later commands may run in another working directory.
    private static string? File(ParseResult parsed, Option<string> option) =>
        Given(parsed, option) is { Length: > 0 } path ? Path.GetFullPath(path) : null;
}
