using System.Buffers;
using System.Globalization;
using System.Text;
using System.Text.RegularExpressions;
using Google.Protobuf;

namespace Regatta.Cli.Files;

/// <summary>
/// Converts keys to relative file paths and back, in the same way on every platform. Names are escaped only if they are unsafe or
/// ambiguous. Escaping ensures that no path points outside the directory, into .git, or at the state files of <c>sync</c>. See
/// docs/how-to/files.md for the rules.
/// </summary>
internal static partial class KeyFilePathMapper
{
    /// <summary>
    /// The longest relative path. It leaves room for the root directory within Linux's limit of 4,095 bytes. Every key of up to 1,024 bytes
    /// fits.
    /// </summary>
    private const int MaxPathBytes = 3500;

    private const int MaxFileNameBytes = 255;
    private const string EmptySegmentFileName = "%";

    /// <summary>The file name for a key that is also a folder: if <c>a/b</c> exists, key <c>a</c> is stored in <c>a/%value</c>.</summary>
    private const string FolderValueFileName = "%value";

    /// <summary>
    /// A key segment that is too long for one file name is split across nested directories, whose names end with this suffix.
    /// </summary>
    private const string SplitSegmentSuffix = "%more";

    /// <summary>Assigns a path to each key. Leaves out keys whose path would exceed <see cref="MaxPathBytes"/>.</summary>
    public static Dictionary<ByteString, string> MapToPaths(IEnumerable<ByteString> keys)
    {
        (ByteString Key, string Path)[] files =
        [
            .. keys.Where(static key => key.Length <= MaxPathBytes)
                .Select(static key => (Key: key, Path: ToPath(key.Span)))
                .Where(static file => Encoding.UTF8.GetByteCount(file.Path) <= MaxPathBytes),
        ];
        HashSet<string> folders = [.. files.SelectMany(static file => GetParents(file.Path))];
        return files.ToDictionary(
            static file => file.Key, file => folders.Contains(file.Path) ? $"{file.Path}/{FolderValueFileName}" : file.Path);
    }

    /// <summary>The directories that contain a path, innermost first.</summary>
    public static IEnumerable<string> GetParents(string path)
    {
        for (int end = path.LastIndexOf('/'); end > 0; end = path.LastIndexOf('/', end - 1))
            yield return path[..end];
    }

    /// <summary>
    /// Converts a relative file path to a key, undoing the escaping of <see cref="MapToPaths"/>. A name that only looks escaped is kept as
    /// it is: <c>a%20b</c> stays <c>a%20b</c>, because <c>a b</c> needs no escaping.
    /// </summary>
    public static ByteString ToKey(string path)
    {
        string[] names = path.Split('/');
        if (names is [_, .., FolderValueFileName])
            names = names[..^1];
        List<byte> key = [];
        bool hasContinuation = false;
        for (int i = 0; i < names.Length; i++)
        {
            bool isLast = i == names.Length - 1;
            bool isContinuation = hasContinuation;
            hasContinuation = !isLast && names[i].EndsWith(SplitSegmentSuffix, StringComparison.Ordinal);
            string name = hasContinuation ? names[i][..^SplitSegmentSuffix.Length] : names[i];
            if (name != EmptySegmentFileName)
                key.AddRange(hasContinuation || isContinuation || IsEscaped(name) ? Unescape(name) : Encoding.UTF8.GetBytes(name));
            if (!isLast && !hasContinuation)
                key.Add((byte)'/');
        }

        return ByteString.CopyFrom(key.ToArray());
    }

    /// <summary>
    /// Whether a path is one of the two where the key can be stored. For key <c>a</c>, these are <c>a</c> and <c>a/%value</c>.
    /// </summary>
    public static bool IsPathOf(ByteString key, string path)
    {
        string keyPath = ToPath(key.Span);
        return path == keyPath || path == $"{keyPath}/{FolderValueFileName}";
    }

    /// <summary>Whether a name could refer to .git. Some file systems ignore case, and HFS+ also ignores invisible characters.</summary>
    public static bool IsGitDirectoryName(string name) =>
        InvisibleCharRegex().Replace(name, "").Equals(".git", StringComparison.OrdinalIgnoreCase);

    /// <summary>
    /// Returns false if Windows would reject the path, or would interpret it as a different directory, an alternate data stream or a
    /// device.
    /// </summary>
    public static bool IsSafeOnWindows(string path) => !path.Split('/').Any(WindowsReservedNameRegex().IsMatch);

    /// <summary>
    /// Converts a key to a relative file path. Does not append <c>/%value</c>, which a key needs if other keys are nested under it.
    /// </summary>
    public static string ToPath(ReadOnlySpan<byte> key)
    {
        List<string> names = [];
        foreach (Range segment in key.Split((byte)'/'))
        {
            ReadOnlySpan<byte> rest = key[segment];
            if (!NeedsEscape(rest))
            {
                names.Add(Encoding.UTF8.GetString(rest));
                continue;
            }

            string name = Escape(rest, MaxFileNameBytes, out int consumed);
            while (consumed < rest.Length)
            {
                names.Add(Escape(rest, MaxFileNameBytes - SplitSegmentSuffix.Length, out consumed) + SplitSegmentSuffix);
                rest = rest[consumed..];
                name = Escape(rest, MaxFileNameBytes, out consumed);
            }

            names.Add(name.Length > 0 ? name : EmptySegmentFileName);
        }

        return string.Join('/', names);
    }

    private static bool NeedsEscape(ReadOnlySpan<byte> segment)
    {
        if (segment.Length > MaxFileNameBytes)
            return true;

        string name = Encoding.UTF8.GetString(segment);
        bool isSpecialToOthers = name is "" or "." or ['.', '.', ..] || IsGitDirectoryName(name);
        bool looksLikeMarker =
            name is EmptySegmentFileName or FolderValueFileName || name.EndsWith(SplitSegmentSuffix, StringComparison.Ordinal);
        if (isSpecialToOthers || looksLikeMarker)
            return true;
        return !name.EnumerateRunes().All(IsPrintable) || IsEscaped(name);
    }

    /// <summary>
    /// Whether a file name is the escaped form of a key segment. True for <c>%2Egit</c>, but not for <c>a%20b</c>, because spaces are not
    /// escaped.
    /// </summary>
    private static bool IsEscaped(string name)
    {
        byte[] segment = Unescape(name);
        bool hasEscapes = segment.Length < Encoding.UTF8.GetByteCount(name);
        return hasEscapes && Escape(segment, int.MaxValue, out _) == name && NeedsEscape(segment);
    }

    /// <summary>U+FFFD counts as unprintable, because .NET substitutes it for invalid UTF-8, even in file names.</summary>
    private static bool IsPrintable(Rune rune) => rune != Rune.ReplacementChar && !Rune.IsControl(rune);

    /// <summary>
    /// Percent-encodes one path segment of a key for use as a file name. Stops before the name would exceed <paramref name="maxBytes"/>
    /// bytes.
    /// </summary>
    private static string Escape(ReadOnlySpan<byte> segment, int maxBytes, out int consumed)
    {
        StringBuilder name = new();
        for (consumed = 0; consumed < segment.Length;)
        {
            ReadOnlySpan<byte> rest = segment[consumed..];
            bool isPlain = Rune.DecodeFromUtf8(rest, out Rune rune, out int length) == OperationStatus.Done && rune.Value switch
            {
                '.' => consumed > 0,
                '%' => false,
                _ => IsPrintable(rune) && Rune.GetUnicodeCategory(rune) != UnicodeCategory.Format,
            };
            if ((maxBytes -= isPlain ? length : 3) < 0)
                break;
            name.Append(isPlain ? rune.ToString() : $"%{rest[0]:X2}");
            consumed += isPlain ? length : 1;
        }

        return name.ToString();
    }

    private static byte[] Unescape(string name)
    {
        List<byte> segment = [];
        for (ReadOnlySpan<byte> rest = Encoding.UTF8.GetBytes(name); !rest.IsEmpty;)
        {
            bool isEscape = StartsWithEscape(rest, out byte value);
            segment.Add(isEscape ? value : rest[0]);
            rest = rest[(isEscape ? 3 : 1)..];
        }

        return [.. segment];
    }

    private static bool StartsWithEscape(ReadOnlySpan<byte> text, out byte value)
    {
        value = 0;
        return text is [(byte)'%', _, _, ..]
            && byte.TryParse(text[1..3], NumberStyles.AllowHexSpecifier, CultureInfo.InvariantCulture, out value);
    }

    [GeneratedRegex(@"\p{Cf}")]
    private static partial Regex InvisibleCharRegex();

    /// <summary>
    /// Matches names that are invalid or special on Windows. For example, a final dot or space is dropped, and GIT~1 means .git.
    /// </summary>
    [GeneratedRegex("""[\\:*?"<>|]|[. ]$|^(CON|CONIN\$|CONOUT\$|PRN|AUX|NUL|(COM|LPT)[0-9¹²³]|GIT~[0-9]+) *(\.|$)""",
        RegexOptions.IgnoreCase | RegexOptions.CultureInvariant)]
    private static partial Regex WindowsReservedNameRegex();
}
