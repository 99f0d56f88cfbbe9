using System.CommandLine;
using System.CommandLine.Completions;
using System.CommandLine.Parsing;

namespace Regatta.Cli.Input;

/// <summary>
/// Rewrites the command-line library's parse errors, because they mention .NET types. Errors are recognized by their text, since the
/// library has no error codes.
/// </summary>
internal static class UsageErrors
{
    public static string Describe(ParseError error)
    {
        SymbolResult? source = error.SymbolResult is ArgumentResult { Parent: OptionResult owner } ? owner : error.SymbolResult;
        return source switch
        {
            OptionResult { Option: var option } when Says("Required argument") =>
                $"{option.Name} needs a value: {option.Name} {option.HelpName}",
            OptionResult { Option: var option } when Says($"Option '{option.Name}' is required") =>
                $"{option.Name} {option.HelpName} is required",
            OptionResult { Option: var option, Tokens.Count: > 1 } => $"{option.Name} is given more than once",
            OptionResult { Option: var option, Tokens: [var given] } => WrongValue(option, option.ValueType, given),
            ArgumentResult { Argument: var argument, Tokens: [] } => $"{argument.Name} is missing",
            ArgumentResult { Argument: var argument, Tokens: [var given] } => WrongValue(argument, argument.ValueType, given),
            CommandResult { Command: var command } when Says("Required command") =>
                $"`{command.FullName()}` needs a command: {Choices(command.Subcommands.Select(static one => one.Name))}",
            _ => error.Message.TrimEnd('.'),
        };

        bool Says(string start) => error.Message.StartsWith(start, StringComparison.Ordinal);

        string WrongValue(Symbol symbol, Type type, Token given)
        {
            string? wanted = Says("Cannot parse") ? Describe(Nullable.GetUnderlyingType(type) ?? type)
                : Says("Argument '") ? Choices(symbol.GetCompletions(CompletionContext.Empty).Select(static one => one.Label))
                : null;
            return wanted is null ? error.Message : $"{symbol.Name} must be {wanted}, not \"{given.Value}\"";
        }
    }

    private static string Describe(Type type) => Type.GetTypeCode(type) switch
    {
        TypeCode.Boolean => "true or false",
        TypeCode.UInt32 or TypeCode.UInt64 => "a whole number, 0 or more",
        _ => "a whole number",
    };

    private static string Choices(IEnumerable<string> names) =>
        names.ToArray() is [_, .., var last] all ? $"{string.Join(", ", all[..^1])} or {last}" : string.Concat(names);
}
