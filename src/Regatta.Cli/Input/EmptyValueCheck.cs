using System.CommandLine;
using System.CommandLine.Parsing;
using Regatta.Cli.Running;

namespace Regatta.Cli.Input;

/// <summary>
/// Refuses empty arguments, options and variables, which a script passes if a variable of its own is not set. A command would take them
/// for "everything" or "the default". A new option is covered unless it is listed here.
/// </summary>
internal static class EmptyValueCheck
{
    public const string Hint = "check for an unset shell variable";

    /// <summary>Where the empty text is a value with a documented meaning.</summary>
    private static readonly (string Command, string Symbol)[] Allowed =
    [
        ("regatta kv put", "VALUE"),
        ("regatta release hotfix", "VALUE"),
        ("regatta kv watch", "--prefix"),
        ("regatta lock", "COMMAND"),
        ("regatta context set", "NAME"),
        ("regatta leader", "--config"),
        ("regatta follower", "--config"),
    ];

    /// <param name="arguments">The words that <paramref name="parsed"/> was made from.</param>
    /// <exception cref="CommandException">A value is empty.</exception>
    public static void CheckArguments(IEnumerable<string> arguments, ParseResult parsed)
    {
        Command command = parsed.CommandResult.Command;
        // The parser drops the = of `--name=`. So `--yes=` would mean true, and `--prefix=` would take the next word.
        foreach (string word in arguments.TakeWhile(static word => word != "--").Where(static word => word is ['-', .., '=' or ':']))
        {
            string name = word[..^1];
            if (command.AllOptions().Any(option => !option.Hidden && (option.Name == name || option.Aliases.Contains(name))))
                throw Refuse(name);
        }

        foreach (Symbol symbol in command.Arguments.Concat<Symbol>(command.AllOptions()))
        {
            IReadOnlyList<Token> values = parsed.GetResult(symbol)?.Tokens ?? [];
            if (values.Any(static token => token.Value.Length == 0) && !MayBeEmpty(command, symbol))
                throw Refuse(symbol.Name);
        }
    }

    /// <param name="optionsByVariable">The option whose default each variable is, or null if the variable always counts.</param>
    /// <exception cref="CommandException">The command would use a variable that is empty.</exception>
    public static void CheckVariables(
        IReadOnlyDictionary<string, string> environment, IReadOnlyDictionary<string, string?> optionsByVariable, ParseResult parsed)
    {
        foreach ((string variable, string? optionName) in optionsByVariable)
        {
            if (environment.GetValueOrDefault(variable) is ""
                && (optionName is null || parsed.FindUnspecifiedOption(optionName) is not null))
                throw CommandException.UsageError($"{variable} is empty", $"give it a value, or run `unset {variable}`");
        }
    }

    // A node's options, and Go Regatta's hidden ones, can also come from variables and files. They are checked when those are merged.
    private static bool MayBeEmpty(Command command, Symbol symbol) =>
        symbol is NodeConfigFlag or { Hidden: true } or { Name: "--message" } || Allowed.Contains((command.FullName(), symbol.Name));

    private static CommandException Refuse(string name) =>
        CommandException.UsageError($"{name} is empty", $"{Hint}, and give {name} a value");
}
