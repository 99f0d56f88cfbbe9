using System.Text.RegularExpressions;

namespace Regatta.Server.Features.Releases.Guards;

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
            ["(", .. TokenPattern().Matches(query).Select(static token => token.Value.ToUpperInvariant())
                .Where(static token => token[0] != '#'), ")"];
        Stack<NestingLevel> outer = [];
        NestingLevel level = default;
        for (int i = 1; i < tokens.Length - 1; i++)
        {
            switch (tokens[i])
            {
                case "(" or "{":
                    outer.Push(level);
                    level = new NestingLevel(BeginsOperand: tokens[i] == "(" && tokens[i - 1] is "(" or "OR");
                    break;
                case ")" or "}" when outer.Count > 0:
                    bool hasComparison = level is { BeginsOperand: true, HasComparison: true }
                        && tokens[i + 1] is ")" or "OR" or "AND" or "UNLESS";
                    level = hasComparison ? outer.Pop().WithComparison() : outer.Pop();
                    break;
                case "OR" or "AND" or "UNLESS":
                    level = level with { IsInAndOrUnlessOperand = tokens[i] != "OR" };
                    break;
                case "<" or ">" or "==" or "!=":
                    level = level.WithComparison();
                    break;
            }
        }

        return level.HasComparison;
    }

    // Matches one token: a string, a comment, a word or an operator. The operators <= and >= are each split into two tokens.
    [GeneratedRegex("""
        "(?:\\.|[^"\\])*"?|'(?:\\.|[^'\\])*'?|`[^`]*`?|#.*|[\w:]+|[=!]=|\S
        """)]
    private static partial Regex TokenPattern();

    private readonly record struct NestingLevel(bool BeginsOperand, bool IsInAndOrUnlessOperand = false, bool HasComparison = false)
    {
        public NestingLevel WithComparison() => this with { HasComparison = HasComparison || !IsInAndOrUnlessOperand };
    }
}
