using System.Text.Json;

namespace Regatta.Protocol;

/// <summary>
/// Turns JSON errors into messages for end users. .NET's own messages are unsuitable, because they suggest changing parser options and
/// count lines from 0.
/// </summary>
internal static class JsonErrorFormatter
{
    private static readonly (string Substring, string Explanation)[] KnownErrors =
    [
        ("trailing comma", "trailing comma"),
        ("maximum configured depth", "nesting too deep"),
        ("Duplicate propert", "duplicate field name"),
        ("after a single JSON value", "text after the end"),
        ("end of data", "unexpected end"),
        ("end of the JSON payload", "unexpected end"),
        ("any JSON tokens", "unexpected end"),
        ("could not be converted", "value of the wrong type"),
        ("missing required properties", "missing field"),
    ];

    /// <summary>
    /// Describes a JSON error, with its line and column if they are known. Columns are counted in bytes. For any other exception, returns
    /// the exception's message.
    /// </summary>
    public static string Describe(Exception error) => error switch
    {
        JsonException { LineNumber: { } line } json => $"{GetReason(json)} at line {line + 1}, column {json.BytePositionInLine + 1}",
        JsonException json => GetReason(json),
        _ => error.Message,
    };

    /// <summary>Describes a JSON error without its position, for callers that add the position themselves.</summary>
    public static string GetReason(JsonException error) =>
        Array.Find(KnownErrors, entry => error.Message.Contains(entry.Substring, StringComparison.Ordinal)).Explanation ?? "syntax error";
}
