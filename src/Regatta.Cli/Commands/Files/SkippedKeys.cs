using Google.Protobuf;
using Regatta.Cli.Files;
using KeyValue = Regatta.Protocol.Mvcc.KeyValue;

namespace Regatta.Cli.Commands.Files;

/// <summary>Selects the stored keys to compare with files, and describes the others.</summary>
/// <param name="folder">The folder of the keys.</param>
/// <param name="ignores">Whether a key, without the folder's prefix, matches the ignore rules.</param>
internal sealed class SkippedKeys(KeyFolder folder, Func<ByteString, bool> ignores)
{
    // The ignore rules are slow to apply. For a key that is skipped anyway, they only decide which note counts it.
    private const int MaxClassifiedKeys = 100_000;

    private readonly List<string> _ignoredNames = [];
    private long _leased;
    private long _ignored;
    private long _undefined;

    /// <summary>If set, keys that this source does not define are skipped too.</summary>
    public (string Path, Func<ByteString, bool> Defines)? Source { get; init; }

    /// <summary>Returns the values of the keys that are compared, and adds notes about the others.</summary>
    public Dictionary<ByteString, ByteString> Filter(FolderState state, List<string> notes)
    {
        var values = state.Pairs.Where(pair => Admit(pair.Value)).ToDictionary(static pair => pair.Key, static pair => pair.Value.Value);
        notes.AddRange(Notes());
        return values;
    }

    /// <summary>Returns whether the key is compared. Call it once for each key.</summary>
    public bool Admit(KeyValue pair)
    {
        ByteString key = folder.RelativeKey(pair.Key);
        bool isUndefined = Source is { } source && !source.Defines(key);
        if (pair.Lease != 0)
            _leased++;
        else if ((!isUndefined || _undefined < MaxClassifiedKeys) && ignores(key))
            AddIgnored(key);
        else if (isUndefined)
            _undefined++;
        else
            return true;
        return false;
    }

    public IEnumerable<string> Notes()
    {
        if (_leased > 0)
            yield return $"ignoring {KeyCount.Of(_leased)} with a lease";
        if (_ignored > 0)
            yield return "ignoring keys that match the ignore rules: " + FilePlan.ListSome(_ignoredNames, _ignored);
        if (_undefined > 0)
            yield return $"ignoring {KeyCount.Of(_undefined)} not in {Source?.Path}; --prune includes such keys as deletions";
    }

    private void AddIgnored(ByteString key)
    {
        if (++_ignored <= FilePlan.ListedNames)
            _ignoredNames.Add(folder.Describe(key));
    }
}
