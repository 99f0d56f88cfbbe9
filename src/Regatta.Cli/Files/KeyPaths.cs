using System.Buffers;
using System.Globalization;
using System.Text;
using Google.Protobuf;

namespace Regatta.Cli.Files;

/// <summary>
/// Converts keys to relative paths and back. No name in such a path is empty or starts with a dot, so a key can neither leave its
/// directory nor reach a hidden file. docs/how-to/files.md lists the escapes.
/// </summary>
internal static class KeyPaths
{
    /// <summary>Linux allows 4,095 bytes; the rest is for the directory. Every key of up to 1,024 bytes fits.</summary>
    private const int MaxPathBytes = 3500;

    private const int MaxNameBytes = 255;
    private const string EmptyName = "%";

    /// <summary>The file for a key that is also the folder of other keys.</summary>
    private const string FolderValue = "%value";

    /// <summary>Ends a directory's name if the segment continues inside the directory.</summary>
    private const string Continued = "%more";

    /// <summary>Assigns a path to each key. Leaves out keys whose path would exceed <see cref="MaxPathBytes"/>.</summary>
    public static Dictionary<ByteString, string> Layout(IEnumerable<ByteString> keys)
    {
        (ByteString Key, string Path)[] files =
        [
            .. keys.Where(static key => key.Length <= MaxPathBytes)
                .Select(static key => (Key: key, Path: PathOf(key.Span)))
                .Where(static file => Encoding.UTF8.GetByteCount(file.Path) <= MaxPathBytes),
        ];
        HashSet<string> folders = [.. files.SelectMany(static file => Folders(file.Path))];
        return files.ToDictionary(static file => file.Key, file => folders.Contains(file.Path) ? $"{file.Path}/{FolderValue}" : file.Path);
    }

    /// <summary>The directories that contain a path, innermost first.</summary>
    public static IEnumerable<string> Folders(string path)
    {
        for (int end = path.LastIndexOf('/'); end > 0; end = path.LastIndexOf('/', end - 1))
            yield return path[..end];
    }

    /// <summary>Accepts any path: a percent sign that starts no escape stands for itself.</summary>
    public static ByteString KeyOf(string path)
    {
        string[] names = path.Split('/');
        if (names is [_, .., FolderValue])
            names = names[..^1];
        List<byte> key = [];
        for (int i = 0; i < names.Length; i++)
        {
            bool isLast = i == names.Length - 1;
            bool continues = !isLast && names[i].EndsWith(Continued, StringComparison.Ordinal);
            if (names[i] != EmptyName)
                Unescape(Encoding.UTF8.GetBytes(continues ? names[i][..^Continued.Length] : names[i]), key);
            if (!isLast && !continues)
                key.Add((byte)'/');
        }

        return ByteString.CopyFrom(key.ToArray());
    }

    private static string PathOf(ReadOnlySpan<byte> key)
    {
        List<string> names = [];
        foreach (Range segment in key.Split((byte)'/'))
        {
            ReadOnlySpan<byte> rest = key[segment];
            string name = Escape(rest, MaxNameBytes, out int used);
            while (used < rest.Length)
            {
                names.Add(Escape(rest, MaxNameBytes - Continued.Length, out used) + Continued);
                rest = rest[used..];
                name = Escape(rest, MaxNameBytes, out used);
            }

            names.Add(name.Length > 0 ? name : EmptyName);
        }

        return string.Join('/', names);
    }

    /// <summary>Escapes as much of a segment as fits into <paramref name="room"/> bytes.</summary>
    private static string Escape(ReadOnlySpan<byte> segment, int room, out int used)
    {
        StringBuilder name = new();
        for (used = 0; used < segment.Length;)
        {
            ReadOnlySpan<byte> rest = segment[used..];
            bool isPlain = Rune.DecodeFromUtf8(rest, out Rune rune, out int length) == OperationStatus.Done && rune.Value switch
            {
                '.' => used > 0,
                '%' => !(StartsWithEscape(rest, out _) || StartsWith(rest, FolderValue) || StartsWith(rest, Continued)
                    || segment.Length == 1),
                // .NET reports invalid UTF-8 in file names as U+FFFD.
                '\\' or '\uFFFD' => false,
                _ => !Rune.IsControl(rune),
            };
            if ((room -= isPlain ? length : 3) < 0)
                break;
            name.Append(isPlain ? rune.ToString() : $"%{rest[0]:X2}");
            used += isPlain ? length : 1;
        }

        return name.ToString();
    }

    private static void Unescape(ReadOnlySpan<byte> name, List<byte> key)
    {
        while (!name.IsEmpty)
        {
            bool isEscape = StartsWithEscape(name, out byte value);
            key.Add(isEscape ? value : name[0]);
            name = name[(isEscape ? 3 : 1)..];
        }
    }

    private static bool StartsWithEscape(ReadOnlySpan<byte> text, out byte value)
    {
        value = 0;
        return text is [(byte)'%', _, _, ..]
            && byte.TryParse(text[1..3], NumberStyles.AllowHexSpecifier, CultureInfo.InvariantCulture, out value);
    }

    private static bool StartsWith(ReadOnlySpan<byte> text, string marker) =>
        text.Length >= marker.Length && Ascii.Equals(text[..marker.Length], marker);
}
