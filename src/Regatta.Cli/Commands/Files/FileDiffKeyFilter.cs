using Google.Protobuf;
using Regatta.Cli.Files;
using KeyValue = Regatta.Protocol.Mvcc.KeyValue;
using Regatta.Cli.Output;

namespace Regatta.Cli.Commands.Files;

/// <summary>Selects the stored keys to compare with files, and describes the others.</summary>
/// <param name="isIgnored">Whether a key, without the folder's prefix, matches the ignore rules.</param>
internal sealed class FileDiffKeyFilter(KeyFolder folder, Func<ByteString, bool> isIgnored)
{
    // The ignore rules are slow to apply. For a key that is skipped anyway, they only decide which note counts it.
    private const int MaxKeysCheckedForIgnore = 100_000;

    private readonly List<string> _ignoredKeyNames = [];
    private long _skippedLeasedKeyCount;
    private long _ignoredCount;
    private long _keysNotInSourceCount;

    /// <summary>If set, keys that this source does not define are skipped too.</summary>
    public (string Path, Func<ByteString, bool> Defines)? DefiningSource { get; init; }

    /// <summary>Returns the values of the keys that are compared, and adds notes about the others.</summary>
    public Dictionary<ByteString, ByteString> Filter(KeyFolderSnapshot state, List<string> notes)
    {
        var values =
            state.Pairs.Where(pair => TryInclude(pair.Value)).ToDictionary(static pair => pair.Key, static pair => pair.Value.Value);
        notes.AddRange(DescribeSkippedKeys());
        return values;
    }

    /// <summary>Returns whether the key is compared. Call it once for each key.</summary>
    public bool TryInclude(KeyValue pair)
    {
        ByteString key = folder.RelativeKey(pair.Key);
        bool isUndefined = DefiningSource is { } source && !source.Defines(key);
        if (pair.Lease != 0)
            _skippedLeasedKeyCount++;
        else if ((!isUndefined || _keysNotInSourceCount < MaxKeysCheckedForIgnore) && isIgnored(key))
            AddIgnored(key);
        else if (isUndefined)
            _keysNotInSourceCount++;
        else
            return true;
        return false;
    }

    public IEnumerable<string> DescribeSkippedKeys()
    {
        if (_skippedLeasedKeyCount > 0)
            yield return $"ignoring {AffectedKeyCount.Format(_skippedLeasedKeyCount)} with a lease";
        if (_ignoredCount > 0)
            yield return "ignoring keys that match the ignore rules: " + ShortList.Format(_ignoredKeyNames, _ignoredCount);
        if (_keysNotInSourceCount > 0)
            yield return $"ignoring {AffectedKeyCount.Format(_keysNotInSourceCount)} not in {DefiningSource?.Path}; "
                + "--prune includes such keys as deletions";
    }

    private void AddIgnored(ByteString key)
    {
        if (++_ignoredCount <= ShortList.MaxNames)
            _ignoredKeyNames.Add(folder.FormatKey(key));
    }
}
