using System.Text.RegularExpressions;

namespace Regatta.Server.Releases.Guards;

/// <summary>Parses just enough PromQL to validate release plans. Syntax errors are left to Prometheus. No side effects.</summary>
internal static partial class PromQl
{
    /// <summary>
    /// Whether the query's result comes directly from a comparison, as in <c>errors &lt; 5</c>. Comparisons in a function argument, or
    /// after <c>and</c> or <c>unless</c>, do not count.
    /// </summary>
    /// <remarks>
    /// Such a query is unsafe as a health check. The comparison filters out the series that should fail the check, and with <c>bool</c> it
    /// turns NaN into 0.
    /// </remarks>
    public static bool IsComparison(string query)
    {
        string[] tokens =
            ["(", .. Token().Matches(query).Select(static one => one.Value.ToUpperInvariant()).Where(static one => one[0] != '#'), ")"];
        Stack<Level> outer = [];
        Level level = default;
        for (int i = 1; i < tokens.Length - 1; i++)
        {
            switch (tokens[i])
            {
                case "(" or "{":
                    outer.Push(level);
                    level = new Level(BeginsOperand: tokens[i] == "(" && tokens[i - 1] is "(" or "OR");
                    break;
                case ")" or "}" when outer.Count > 0:
                    bool compares = level is { BeginsOperand: true, Compares: true } && tokens[i + 1] is ")" or "OR" or "AND" or "UNLESS";
                    level = compares ? outer.Pop().WithComparison() : outer.Pop();
                    break;
                case "OR" or "AND" or "UNLESS":
                    level = level with { IsInCondition = tokens[i] != "OR" };
                    break;
                case "<" or ">" or "==" or "!=":
                    level = level.WithComparison();
                    break;
            }
        }

        return level.Compares;
    }

    // Matches one token: a string, a comment, a word or an operator. The operators <= and >= are each split into two tokens.
    [GeneratedRegex("""
        "(?:\\.|[^"\\])*"?|'(?:\\.|[^'\\])*'?|`[^`]*`?|#.*|[\w:]+|[=!]=|\S
        """)]
    private static partial Regex Token();

    /// <summary>The parser's state for one level of nested brackets.</summary>
    private readonly record struct Level(bool BeginsOperand, bool IsInCondition = false, bool Compares = false)
    {
        public Level WithComparison() => this with { Compares = Compares || !IsInCondition };
    }
}
