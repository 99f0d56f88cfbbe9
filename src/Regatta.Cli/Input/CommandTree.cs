using System.CommandLine;

namespace Regatta.Cli.Input;

/// <summary>Extension methods that walk the command tree to find a command's full name, inherited options and subcommands.</summary>
internal static class CommandTree
{
    /// <summary>Returns the command as the user types it, such as "regatta kv get".</summary>
    public static string FullName(this Command command) =>
        command.Parents.FirstOrDefault() is Command parent ? $"{parent.FullName()} {command.Name}" : "regatta";

    /// <summary>The command's own options, then those that it inherits.</summary>
    public static IEnumerable<Option> AllOptions(this Command command) =>
        command.Options.Concat(command.Parents.OfType<Command>().SelectMany(AllOptions).Where(static option => option.Recursive));

    /// <summary>The command and all commands below it.</summary>
    public static IEnumerable<Command> Flatten(this Command command) => command.Subcommands.SelectMany(Flatten).Prepend(command);
}
