using System.CommandLine;

namespace Regatta.Cli.Input;

internal static class CliCommandExtensions
{
    /// <summary>Returns the command as the user types it, such as "regatta kv get".</summary>
    public static string FullName(this Command command) =>
        command.Parents.FirstOrDefault() is Command parent ? $"{parent.FullName()} {command.Name}" : "regatta";

    public static IEnumerable<Option> AllOptions(this Command command) =>
        command.Options.Concat(command.Parents.OfType<Command>().SelectMany(AllOptions).Where(static option => option.Recursive));

    public static IEnumerable<Command> Flatten(this Command command) => command.Subcommands.SelectMany(Flatten).Prepend(command);
}
