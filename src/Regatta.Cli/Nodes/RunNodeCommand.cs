using System.CommandLine;
using Regatta.Cli.Input;
using Regatta.Cli.Running;
using Regatta.Cli.Settings;
using Regatta.Node.Options;
using Regatta.Storage.DataDirectory;

namespace Regatta.Cli.Nodes;

internal static class RunNodeCommand
{
    public const string LeaderCommandName = "leader";

    public const string FollowerCommandName = "follower";

    private const string PrecedenceHelp =
        "In order of precedence, settings come from flags, environment variables, the configuration file and defaults.";

    /// <summary>Avoids the slow load of the server assembly, which is needed to build the command's options.</summary>
    public static Command CreateWithoutOptions(string name) => new(name, name == LeaderCommandName
        ? "Run a node of the leader site in the foreground until it receives Ctrl-C or SIGTERM. A new site needs `regatta site init` "
            + "once. " + PrecedenceHelp
        : "Run a node of a follower site in the foreground until it receives Ctrl-C or SIGTERM. The node replicates from the leader site "
            + "at replication.leader-address. " + PrecedenceHelp);

    public static Command Create(string name, CommandContext context)
    {
        NodeOptions defaults = MemoryBudgets.ScaleToMemory(
            new() { Role = name == LeaderCommandName ? NodeRole.Leader : NodeRole.Follower },
            GC.GetGCMemoryInfo().TotalAvailableMemoryBytes);
        ValueOption<string?> config = new(
            "--config", "FILE", "Configuration file in YAML (.yaml, .yml) or JSON (.json). You can also set REGATTA_CONFIG.");
        Flag print = new("--print-config", "Print the effective value and source of every option as YAML, then exit.");
        Command command = CreateWithoutOptions(name);
        command.Add(config);
        command.Add(print);
        NodeConfigFlags flags = new(command);
        command.SetAction(async (parsed, token) =>
        {
            EffectiveSettings settings = ReadSettings();
            if (parsed.GetValue(print))
                await context.PrintLineAsync(ConfigPrinter.Print(settings).TrimEnd('\n'));
            if (ReportErrors(name, settings, context))
                return ExitCode.Usage;
            if (parsed.GetValue(print))
                return ExitCode.Ok;
            return await NodeRunner.RunAsync([settings.Options], context, supervisor: null, ReadSettings, token);

            EffectiveSettings ReadSettings() => EffectiveSettings.Resolve(
                defaults, ReadConfigFile(parsed.GetValue(config), context), EnvironmentSettings.Read(context.Environment),
                flags.Read(parsed));
        });
        return command;
    }

    public static SettingsLayer ReadConfigFile(string? flag, CommandContext context) =>
        (flag ?? context.Environment.GetValueOrDefault("REGATTA_CONFIG")) switch
        {
            null => GoRegattaConfigFile.Find(GoRegattaConfigFile.GetDirectories(context.Environment)),
            "" => SettingsLayer.Empty,
            var path => NodeConfigFileReader.Read(path),
        };

    private static bool ReportErrors(string name, EffectiveSettings settings, CommandContext context)
    {
        foreach (string error in settings.Errors)
            CliErrorPrinter.Write(context.StandardError, error, "");
        if (settings.Errors.Count > 0)
            context.StandardError.WriteLine(
                $"  see `regatta {name} --help-all`; --print-config shows the values in effect and their sources");
        return settings.Errors.Count > 0;
    }
}
