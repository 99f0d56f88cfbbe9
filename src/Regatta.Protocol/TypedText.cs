using System.Globalization;
using System.Text.RegularExpressions;

namespace Regatta.Protocol;

/// <summary>
/// Finds what a shell would have removed or expanded, but an env file, a unit file or YAML has left in a value. Each method returns text
/// to append to the value's name, or null. That text never quotes the value, which can be a secret. Pure and thread-safe.
/// </summary>
internal static partial class TypedText
{
    private const string UnexpandedVariable = "has a variable that was not expanded; write its value";

    /// <summary>.NET replaces invalid UTF-8 in arguments and variables with U+FFFD.</summary>
    public static bool HasLostBytes(string text) => text.Contains('\uFFFD', StringComparison.Ordinal);

    public static string? FindProblem(string text)
    {
        if (HasLostBytes(text))
            return "is not UTF-8";
        if (text.AsSpan().Trim() is ['"', .., '"'] or ['\'', .., '\''] or ['\u201C', .., '\u201D'] or ['\u2018', .., '\u2019'])
            return "has quotes around it, which would become part of the value; remove them";
        return null;
    }

    /// <summary>For a value that is used exactly as it is, such as a name.</summary>
    public static string? FindLineProblem(string text)
    {
        if (FindProblem(text) is { } problem)
            return problem;
        if (text.EndsWith('\r'))
            return "ends with a carriage return; save the file that sets it with LF line ends";
        foreach (char character in text)
        {
            if (char.IsControl(character) || character is '\u200B' or '\uFEFF')
                return string.Create(CultureInfo.InvariantCulture, $"has the invisible character U+{(int)character:X4}; remove it");
        }

        if (text.Contains('$', StringComparison.Ordinal) && PlaceholderRegex().IsMatch(text))
            return UnexpandedVariable;
        return text.AsSpan().Trim().Length < text.Length ? "begins or ends with a space; remove it" : null;
    }

    /// <summary>Such a path would be taken as relative, and so name another place than its author meant.</summary>
    public static string? FindPathProblem(string path)
    {
        if (FindLineProblem(path) is { } problem)
            return problem;
        if (path.StartsWith('~'))
            return "begins with ~, which only a shell expands; write the whole path";
        if (path.AsSpan().ContainsAny('$', '%') && VariableRegex().IsMatch(path))
            return UnexpandedVariable;
        if (!Path.IsPathRooted(path) && path is [_, ':', '\\', ..])
            return "is a Windows path, which means nothing on this system";
        return null;
    }

    // Only whole placeholders, because a random secret can have a dollar sign.
    [GeneratedRegex(@"\$\{[A-Za-z_]\w*(:?-[^}]*)?\}|\$\([A-Z_]+\)", RegexOptions.CultureInvariant)]
    private static partial Regex PlaceholderRegex();

    [GeneratedRegex(@"(^|/)\$[A-Z_]|\$[{(]|^%\w+%", RegexOptions.CultureInvariant)]
    private static partial Regex VariableRegex();
}
