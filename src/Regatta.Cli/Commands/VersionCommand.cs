using System.CommandLine;
using System.Reflection;
using Regatta.Cli.Running;

namespace Regatta.Cli.Commands;

/// <summary><c>regatta version</c>: prints the version of this program.</summary>
internal static class VersionCommand
{
    public static string Version { get; } =
        typeof(VersionCommand).Assembly.GetCustomAttribute<AssemblyInformationalVersionAttribute>()?.InformationalVersion ?? "unknown";

    public static Command Create(CommandContext context)
    {
        Command command = new("version", "Print the Regatta version.");
        command.SetAction((_, _) => context.PrintLineAsync("regatta " + Version));
        return command;
    }
}
