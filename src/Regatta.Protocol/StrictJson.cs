using System.Text;
using System.Text.Json;

namespace Regatta.Protocol;

/// <summary>JSON as RFC 8259 defines it, which the standard parser of every language accepts. Thread-safe.</summary>
internal static class StrictJson
{
    /// <summary>Whether the name of a file or key allows comments, trailing commas and a byte order mark.</summary>
    public static bool IsLenientName(string name) => name.EndsWith(".jsonc", StringComparison.OrdinalIgnoreCase);

    /// <summary>Describes the first thing that only a lenient parser accepts, or returns null if there is none.</summary>
    /// <param name="json">Valid UTF-8 that a lenient parser has accepted.</param>
    public static string? FindViolation(ReadOnlySpan<byte> json)
    {
        if (json.StartsWith(Encoding.UTF8.Preamble))
            return "byte order mark";
        if (JsonComments.FindNext(json, offset: 0) is { } comment)
            return $"comment at line {json[..comment.Start].Count((byte)'\n') + 1}";
        Utf8JsonReader reader = new(json);
        try
        {
            reader.Read();
            reader.Skip();
            return null;
        }
        catch (JsonException e)
        {
            return JsonErrorFormatter.Describe(e);
        }
    }
}
