using System.Text;
using System.Text.Json;
using System.Text.Json.Serialization.Metadata;

namespace Regatta.Client;

/// <summary>
/// Conditions and writes for <see cref="IKeyValueTable.TryCommitAsync"/>. Each method changes the transaction, and returns it. If a key is
/// written twice, the last write counts. Not thread-safe.
/// </summary>
public sealed class TableTransaction
{
    private readonly List<KeyValuePair<string, long>> _conditions = [];
    private readonly List<TableEntry> _readEntries = [];
    private readonly Dictionary<string, byte[]?> _writes = [];

    /// <summary>Each key with the revision of its last write, which must still be the last. 0 means that the key must not exist.</summary>
    public IReadOnlyList<KeyValuePair<string, long>> Conditions => _conditions;

    /// <summary>Each key with its new value, or with null if it is deleted.</summary>
    public IReadOnlyDictionary<string, byte[]?> Writes => _writes;

    /// <summary>The entries that were passed to <see cref="IfUnchanged"/>.</summary>
    internal IReadOnlyList<TableEntry> ReadEntries => _readEntries;

    /// <summary>Requires that nobody has changed the key since it was read.</summary>
    /// <param name="before">The key's entry that was read earlier, or null if the key did not exist.</param>
    /// <exception cref="ArgumentException">The entry belongs to another key.</exception>
    public TableTransaction IfUnchanged(string key, TableEntry? before)
    {
        ArgumentNullException.ThrowIfNull(key);
        if (before is not null && before.Key != key)
            throw new ArgumentException($"The entry belongs to the key '{before.Key}', not to '{key}'.", nameof(before));
        if (before is not null)
            _readEntries.Add(before);
        return IfRevision(key, before?.Revision ?? 0);
    }

    /// <summary>Like <see cref="IfUnchanged"/>, if you have only the entry's revision, for example from an ETag.</summary>
    /// <param name="revision">The revision of the key's last write, or 0 if the key must not exist.</param>
    public TableTransaction IfRevision(string key, long revision)
    {
        ArgumentNullException.ThrowIfNull(key);
        ArgumentOutOfRangeException.ThrowIfNegative(revision);
        _conditions.Add(new(key, revision));
        return this;
    }

    /// <summary>Writes a copy of the bytes.</summary>
    public TableTransaction Put(string key, ReadOnlyMemory<byte> value) => Write(key, value.ToArray());

    /// <summary>Writes the text as UTF-8.</summary>
    public TableTransaction Put(string key, string value) => Write(key, Encoding.UTF8.GetBytes(value));

    /// <inheritdoc cref="TableEntry.Json" path="/param"/>
    public TableTransaction PutJson<T>(string key, T value, JsonTypeInfo<T> type) => Write(key, ToJson(value, type));

    public TableTransaction Delete(string key) => Write(key, value: null);

    internal static byte[] ToJson<T>(T value, JsonTypeInfo<T> type)
    {
        ArgumentNullException.ThrowIfNull(value);
        return JsonSerializer.SerializeToUtf8Bytes(value, type);
    }

    private TableTransaction Write(string key, byte[]? value)
    {
        _writes[key] = value;
        return this;
    }
}

/// <summary>The result of a write that might change nothing.</summary>
/// <param name="Succeeded">False if a condition did not hold, or the key to delete did not exist. Nothing was then changed.</param>
/// <param name="Revision">The table's revision after the call. A cache that has reached it shows the outcome.</param>
public readonly record struct WriteResult(bool Succeeded, long Revision);
