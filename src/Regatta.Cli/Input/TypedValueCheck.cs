using System.CommandLine;
using Regatta.Cli.Running;
using Regatta.Protocol;

namespace Regatta.Cli.Input;

/// <summary>Refuses arguments and variables that would not mean what was typed. See <see cref="TypedText"/>.</summary>
internal static class TypedValueCheck
{
    /// <summary>What the help calls the arguments and options that are paths.</summary>
    private static readonly string[] PathNames = ["FILE", "DIR", "PATH", "PLACE"];

    /// <exception cref="CommandException">A value is not UTF-8, or is a path that a shell should have expanded.</exception>
    public static void CheckArguments(ParseResult parsed)
    {
        Command command = parsed.CommandResult.Command;
        foreach (Symbol symbol in command.Arguments.Concat<Symbol>(command.AllOptions()))
        {
            foreach (string value in parsed.GetResult(symbol)?.Tokens.Select(static token => token.Value) ?? [])
            {
                if (TypedText.HasLostBytes(value))
                    throw CommandException.UsageError($"{symbol.Name} is not UTF-8", GetBinaryHint(command));
                if (IsPath(symbol) && FindPathProblem(value) is { } problem)
                    throw CommandException.UsageError($"{symbol.Name} {problem}");
            }
        }
    }

    /// <param name="optionsByVariable">The option whose default each variable is, or null for a directory that always counts.</param>
    /// <exception cref="CommandException">The command would use such a variable.</exception>
    public static void CheckVariables(CommandContext context, IReadOnlyDictionary<string, string?> optionsByVariable, ParseResult parsed)
    {
        foreach ((string variable, string? optionName) in optionsByVariable)
        {
            Option? option = parsed.FindUnspecifiedOption(optionName);
            if (optionName is not null && option is null)
                continue;
            if (!context.Environment.TryGetValue(variable, out string? value))
                WarnIfMisspelled(context, variable);
            else if (FindVariableProblem(option, value) is { } problem)
                throw CommandException.UsageError($"{variable} {problem}");
        }
    }

    private static bool IsPath(Symbol symbol) => PathNames.Contains((symbol as Option)?.HelpName ?? symbol.Name);

    // A file can really have such a name.
    private static string? FindPathProblem(string path) =>
        TypedText.FindPathProblem(path) is { } problem && !Path.Exists(path) ? problem : null;

    private static string? FindVariableProblem(Option? option, string value) => option switch
    {
        // The elements of a list are trimmed.
        { Name: "--endpoints" } => TypedText.FindProblem(value),
        _ when option is null || IsPath(option) => FindPathProblem(value),
        _ => TypedText.FindLineProblem(value),
    };

    // Only a warning, because users have variables of their own that begin with REGATTA_.
    private static void WarnIfMisspelled(CommandContext context, string variable)
    {
        if (context.Environment.Keys.FirstOrDefault(name => TypoSuggestions.DiffersByOneLetter(name, variable)) is { } name)
            CliErrorPrinter.Write(context.StandardError, $"the variable {name} has no effect; did you mean {variable}?", "");
    }

    private static string GetBinaryHint(Command command) => command.AllOptions().Any(static option => option.Name == "--escaped")
        ? "use --escaped, and write bytes as \\xNN"
        : "save the script as UTF-8, or set the terminal to it";
}
