using System.CommandLine;

namespace Regatta.Cli.Input;

internal static class CliCommandExtensions
{
    /// <summary>Returns the command as the user types it, such as "regatta kv get".</summary>
    public static string FullName(this Command command) =>
        command.Parents.FirstOrDefault() is Command parent ? $"{parent.FullName()} {command.Name}" : "regatta";

    public static IEnumerable<Option> AllOptions(this Command command) =>
        command.Options.Concat(command.Parents.OfType<Command>().SelectMany(AllOptions).Where(static option => option.Recursive));

    /// <summary>Returns the command's option with this name, unless the command line gives it.</summary>
    public static Option? FindUnspecifiedOption(this ParseResult parsed, string? name) => parsed.CommandResult.Command.AllOptions()
        .FirstOrDefault(option => option.Name == name && parsed.GetResult(option) is not { Implicit: false });

    public static IEnumerable<Command> Flatten(this Command command) => command.Subcommands.SelectMany(Flatten).Prepend(command);
}
