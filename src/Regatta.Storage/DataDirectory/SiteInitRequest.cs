using System.Text;

namespace Regatta.Storage.DataDirectory;

/// <summary>An operator's request to create a leader site. Immutable.</summary>
/// <remarks>Stored as two lines of text. An empty file is a request without an administrator.</remarks>
/// <param name="Admin">The name of the site's first administrator. If empty, the site starts without access rules.</param>
/// <param name="TokenHash">The hash of a token for that administrator, or empty.</param>
public sealed record SiteInitRequest(string Admin = "", string TokenHash = "")
{
    public byte[] Encode() => Encoding.UTF8.GetBytes($"{Admin}\n{TokenHash}\n");

    public static SiteInitRequest Decode(ReadOnlySpan<byte> content)
    {
        string[] lines = Encoding.UTF8.GetString(content).Split('\n');
        return new SiteInitRequest(lines[0], lines.ElementAtOrDefault(1) ?? "");
    }
}
