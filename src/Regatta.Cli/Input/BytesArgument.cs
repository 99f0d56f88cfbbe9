using System.Text;
using Google.Protobuf;
using Regatta.Cli.Output;
using Regatta.Cli.Running;

namespace Regatta.Cli.Input;

/// <summary>
/// Converts a key or value from the command line to UTF-8 bytes. With <c>--escaped</c>, it also decodes escape sequences such as
/// <c>\xNN</c>.
/// </summary>
internal static class BytesArgument
{
    public static Flag CreateEscapedOption() =>
        new("--escaped", "Interpret the escape sequences \\n \\t \\r \\\\ and \\xNN in keys, prefixes and values, as used in the output.");

    /// <param name="argumentName">The argument's name, for error messages.</param>
    /// <exception cref="CommandException">The text has an invalid escape sequence.</exception>
    public static ByteString Parse(string text, string argumentName, bool escaped) =>
        escaped ? ParseEscaped(text, argumentName) : ByteString.CopyFrom(text, Encoding.UTF8);

    private static ByteString ParseEscaped(string text, string argumentName)
    {
        if (!ByteEscaping.TryParse(text, out byte[] bytes, out string? error))
            throw CommandException.UsageError($"{argumentName}: {error}");
        return ByteString.CopyFrom(bytes);
    }
}
