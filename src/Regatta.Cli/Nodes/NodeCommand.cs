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

    private const string Sources = "Flags override environment variables, these override the file, and the file overrides defaults.";

    /// <summary>The command without its options, which are created from the node's.</summary>
    public static Command Bare(string name) => new(name, name == Leader
        ? "Run one node of the leader site in the foreground, until Ctrl-C or SIGTERM. " + Sources
        : "Run one node of a follower site in the foreground, until Ctrl-C or SIGTERM: "
            + "it follows the leader site at replication.leader-address. " + Sources);

    public static Command Create(string name, CommandContext context)
    {
        NodeOptions defaults = new() { Role = name == Leader ? NodeRole.Leader : NodeRole.Follower };
        ValueOption<string?> config = new(
            "--config", "FILE", "Configuration file, YAML (.yaml, .yml) or JSON (.json); also REGATTA_CONFIG.");
        Flag print = new("--print-config", "Print all options with their effective values and sources as YAML, and exit.");
        Command command = Bare(name);
        command.Add(config);
        command.Add(print);
        NodeFlags flags = new(command);
        command.SetAction((parsed, token) =>
        {
            EffectiveSettings settings = EffectiveSettings.Resolve(
                defaults, FileLayer(parsed.GetValue(config), context), EnvironmentSettings.Read(context.Environment), flags.Read(parsed));
            return parsed.GetValue(print) ? PrintAsync(name, settings, context) : RunAsync(name, settings, context, token);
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

    private static async Task<int> RunAsync(string name, EffectiveSettings settings, CommandContext context, CancellationToken token) =>
        Refused(name, settings, context)
            ? ExitCode.Usage
            : await NodeRunner.RunAsync([settings.Options], context, _ => [], token);

    private static bool Refused(string name, EffectiveSettings settings, CommandContext context)
    {
        foreach (string error in settings.Errors)
            ErrorReport.Write(context.Error, error, "");
        if (settings.Errors.Count > 0)
            context.Error.WriteLine($"  see `regatta {name} --help`; --print-config shows the values in effect and their sources");
        return settings.Errors.Count > 0;
    }
}
