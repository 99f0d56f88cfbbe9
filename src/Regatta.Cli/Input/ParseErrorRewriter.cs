using System.CommandLine;
using System.CommandLine.Completions;
using System.CommandLine.Parsing;

namespace Regatta.Cli.Input;

/// <summary>
/// Rewrites the command-line library's parse errors, because they mention .NET types. Errors are recognized by their text, since the
/// library has no error codes.
/// </summary>
internal static class ParseErrorRewriter
{
    public static string Describe(ParseError error)
    {
        SymbolResult? source = error.SymbolResult is ArgumentResult { Parent: OptionResult owner } ? owner : error.SymbolResult;
        return source switch
        {
            OptionResult { Option: var option } when MessageStartsWith("Required argument") =>
                $"{option.Name} needs a value: {option.Name} {option.HelpName}",
            OptionResult { Option: var option } when MessageStartsWith($"Option '{option.Name}' is required") =>
                $"{option.Name} {option.HelpName} is required",
            OptionResult { Option: var option, Tokens.Count: > 1 } => $"{option.Name} is given more than once",
            OptionResult { Option: var option, Tokens: [var token] } => DescribeInvalidValue(option, option.ValueType, token),
            ArgumentResult { Argument: var argument, Tokens: [] } => $"{argument.Name} is missing",
            ArgumentResult { Argument: var argument, Tokens: [var token] } => DescribeInvalidValue(argument, argument.ValueType, token),
            CommandResult { Command: var command } when MessageStartsWith("Required command") =>
                $"`{command.FullName()}` needs a command: "
                + $"{FormatChoices(command.Subcommands.Select(static subcommand => subcommand.Name))}",
            _ => error.Message.TrimEnd('.'),
        };

        bool MessageStartsWith(string prefix) => error.Message.StartsWith(prefix, StringComparison.Ordinal);

        string DescribeInvalidValue(Symbol symbol, Type type, Token token)
        {
            string? expected = null;
            if (MessageStartsWith("Cannot parse"))
                expected = Describe(Nullable.GetUnderlyingType(type) ?? type);
            else if (MessageStartsWith("Argument '"))
                expected = FormatChoices(symbol.GetCompletions(CompletionContext.Empty).Select(static item => item.Label));
            return expected is null ? error.Message : $"{symbol.Name} must be {expected}, not \"{token.Value}\"";
        }
    }

    private static string Describe(Type type) => Type.GetTypeCode(type) switch
    {
        TypeCode.Boolean => "true or false",
        TypeCode.UInt32 or TypeCode.UInt64 => "a whole number, 0 or more",
        _ => "a whole number",
    };

    private static string FormatChoices(IEnumerable<string> names) =>
        names.ToArray() is [_, .., var last] choices ? $"{string.Join(", ", choices[..^1])} or {last}" : string.Concat(names);
}
