using System.CommandLine;
using System.Diagnostics.CodeAnalysis;
using Regatta.Cli.Commands;
using Regatta.Cli.Commands.Kv;
using Regatta.Cli.Health;
using Regatta.Cli.Running;
using Regatta.Platform;

namespace Regatta.Cli;

/// <summary>
/// The native packages have two builds of this program, because a process takes longer to start the more code it has. The front end has
/// only the commands that scripts repeat. For anything else, its process becomes the whole program.
/// </summary>
internal static class FrontEnd
{
    private const string SwitchName = "Regatta.FrontEnd";

    private static readonly (string Name, Func<CommonCliOptions, Command> Create)[] Commands =
    [
        ("kv", KvCommands.Create),
        ("lease", LeaseCommands.Create),
        ("table", TableCommands.Create),
        ("status", StatusCommand.Create),
        ("access", AccessCommands.Create),
        ("limit", LimitCommands.Create),
    ];

    /// <summary>Is constant for the native compiler, which then leaves out what the front end cannot reach.</summary>
    [FeatureSwitchDefinition(SwitchName)]
    public static bool IsThisProgram => AppContext.TryGetSwitch(SwitchName, out bool isSet) && isSet;

    /// <summary>Creates no command, so that the others start sooner.</summary>
    public static bool HasCommand(string[] arguments) =>
        arguments is [string first, ..] && Array.Exists(Commands, command => command.Name == first);

    public static Command[] CreateCommands(CommonCliOptions common) => Array.ConvertAll(Commands, command => command.Create(common));

    /// <summary>Returns an exit code only if the whole program cannot be started. Call it before any input is read.</summary>
    public static int HandOver(string[] arguments)
    {
        try
        {
            ThisProcess.Replace(Path.Combine(AppContext.BaseDirectory, "node", "regatta"), arguments);
        }
        catch (IOException e)
        {
            CliErrorPrinter.Write(Console.Error, e.Message, "keep the package's directory `node` next to this program");
        }

        return ExitCode.Failed;
    }
}
