using System.CommandLine;
using Regatta.Cli.Input;
using Regatta.Cli.Nodes;
using Regatta.Cli.Output;
using Regatta.Cli.Running;
using Regatta.Cli.Settings;
using Regatta.Node.Options;
using Regatta.Node.Startup;
using Regatta.Storage.DataDirectory;

namespace Regatta.Cli.Commands;

/// <summary><c>regatta site init</c>: lets a node with an empty data directory create a leader site, once.</summary>
internal static class SiteInitCommand
{
    public static Command Create(CommonCliOptions common)
    {
        ValueOption<string?> directory = new(
            "--data-dir", "DIR", "The node's data directory. Defaults to REGATTA_DATA_DIR, or to the one in the configuration file.");
        ValueOption<string?> config = new("--config", "FILE", "The node's configuration file. You can also set REGATTA_CONFIG.");
        ValueOption<string?> admin = new("--admin", "NAME",
            "The first administrator, such as the common name in a client certificate. Everybody else is refused until you add access "
                + "rules. Required if the node has TLS.");
        Flag withToken = new("--with-token", "Print a permanent token for the administrator, who then needs no certificate.");
        Command command = new("init",
            "Create a new, empty leader site. Run this once, on the machine of the node with the lowest ID, before it starts or while it "
                + "waits. Follower sites and the nodes of an existing site do not need it.")
        {
            directory, config, admin, withToken,
        };
        return common.SetAction(command, (run, _) =>
            RunAsync(run, ReadOptions(run.Get(directory), run.Get(config), run.Context), run.Get(admin), run.Get(withToken)));
    }

    private static async Task RunAsync(CommandInvocation run, NodeOptions options, string? admin, bool withToken)
    {
        if (withToken && admin is null)
            throw CommandException.UsageError("--with-token needs the name of an administrator", "add --admin NAME");
        (SiteInitRequest request, string token) = withToken ? SiteInit.WithToken(admin!) : (new SiteInitRequest(admin ?? ""), "");
        if (SiteInit.Validate(options, request) is { } problem)
            throw CommandException.UsageError(problem);
        NodeDirectory.WriteInitRequest(options.DataDirectory, request);
        string path = Path.GetFullPath(options.DataDirectory);
        if (run.GetFormat() != OutputFormat.Simple)
            await run.PrintFieldsAsync(("directory", path), ("admin", request.Admin), ("token", token));
        else if (withToken)
            await run.Context.PrintLineAsync(token);
        string access = admin is null
            ? "The site will have no access rules, which a node with TLS refuses: in that case, run this again with --admin NAME."
            : $"Only {admin} will have access.";
        run.Context.StandardError.WriteLine(
            $"The node of {path} creates the site as soon as it and its peers run, if it has the site's lowest node ID. {access}");
    }

    /// <summary>The node may get further options as flags, so these need not be complete.</summary>
    private static NodeOptions ReadOptions(string? directory, string? config, CommandContext context)
    {
        SettingsLayer file = RunNodeCommand.ReadConfigFile(config, context);
        if (file.Errors.Count > 0)
            throw CommandException.UsageError(string.Join('\n', file.Errors));
        SettingsLayer variables = EnvironmentSettings.Read(context.Environment);
        if (directory is null && FindDataDirectoryProblem(file, variables) is { } problem)
            throw CommandException.UsageError(problem);
        NodeOptions options = EffectiveSettings.Resolve(new NodeOptions { Role = NodeRole.Leader }, file, variables).Options;
        options = options with { DataDirectory = directory ?? options.DataDirectory };
        if (options.DataDirectory.Length == 0)
            throw CommandException.UsageError("the node's data directory is not known", "pass --data-dir DIR, or --config FILE");
        return options;
    }

    private static string? FindDataDirectoryProblem(SettingsLayer file, SettingsLayer variables)
    {
        RawNodeSetting? setting = file.Settings.Concat(variables.Settings).LastOrDefault(static setting => setting.Name == "data-dir");
        return setting is not null && SettingTextCheck.FindProblem(setting) is { } problem ? $"{setting.Source}: {problem}" : null;
    }
}
