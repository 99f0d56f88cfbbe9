using System.CommandLine;
using Regatta.Cli.Input;
using Regatta.Cli.Running;
using Regatta.Cli.Settings;
using Regatta.Node.Options;
using Regatta.Storage.DataDirectory;

namespace Regatta.Cli.Nodes;

/// <summary><c>regatta leader</c> and <c>regatta follower</c>: run one node in the foreground.</summary>
internal static class NodeCommand
{
    public const string Leader = "leader";

    public const string Follower = "follower";

    private const string Sources =
        "In order of precedence, settings come from flags, environment variables, the configuration file and defaults.";

    /// <summary>
    /// Creates the command with only its name and description. This avoids the slow load of the server assembly, which is needed to build
    /// the command's options.
    /// </summary>
    public static Command Bare(string name) => new(name, name == Leader
        ? "Run a node of the leader site in the foreground until it receives Ctrl-C or SIGTERM. " + Sources
        : "Run a node of a follower site in the foreground until it receives Ctrl-C or SIGTERM. The node replicates from the leader site "
            + "at replication.leader-address. " + Sources);

    public static Command Create(string name, CommandContext context)
    {
        NodeOptions defaults = MemoryBudgets.Fit(
            new() { Role = name == Leader ? NodeRole.Leader : NodeRole.Follower }, GC.GetGCMemoryInfo().TotalAvailableMemoryBytes);
        ValueOption<string?> config = new(
            "--config", "FILE", "Configuration file in YAML (.yaml, .yml) or JSON (.json). You can also set REGATTA_CONFIG.");
        Flag print = new("--print-config", "Print the effective value and source of every option as YAML, then exit.");
        Command command = Bare(name);
        command.Add(config);
        command.Add(print);
        NodeFlags flags = new(command);
        command.SetAction((parsed, token) =>
        {
            return parsed.GetValue(print) ? PrintAsync(name, Read(), context) : RunAsync(name, Read, context, token);

            EffectiveSettings Read() => EffectiveSettings.Resolve(
                defaults, FileLayer(parsed.GetValue(config), context), EnvironmentSettings.Read(context.Environment), flags.Read(parsed));
        });
        return command;
    }

    private static SettingsLayer FileLayer(string? flag, CommandContext context) =>
        (flag ?? context.Environment.GetValueOrDefault("REGATTA_CONFIG")) is { Length: > 0 } path
            ? ConfigFile.Read(path)
            : SettingsLayer.Empty;

    private static async Task<int> PrintAsync(string name, EffectiveSettings settings, CommandContext context)
    {
        await context.PrintLineAsync(ConfigPrinter.Print(settings).TrimEnd('\n'));
        return Refused(name, settings, context) ? ExitCode.Usage : ExitCode.Ok;
    }

    private static async Task<int> RunAsync(string name, Func<EffectiveSettings> read, CommandContext context, CancellationToken token)
    {
        EffectiveSettings settings = read();
        return Refused(name, settings, context)
            ? ExitCode.Usage
            : await NodeRunner.RunAsync([settings.Options], context, supervisor: null, read, token);
    }

    private static bool Refused(string name, EffectiveSettings settings, CommandContext context)
    {
        foreach (string error in settings.Errors)
            ErrorReport.Write(context.Error, error, "");
        if (settings.Errors.Count > 0)
            context.Error.WriteLine($"  see `regatta {name} --help-all`; --print-config shows the values in effect and their sources");
        return settings.Errors.Count > 0;
    }
}
