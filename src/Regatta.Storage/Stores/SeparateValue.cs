using Regatta.Core;
using Regatta.Storage.Formats;
using Regatta.Storage.Rocks;

namespace Regatta.Storage.Stores;

/// <summary>A separate value, read in place. It is valid until disposed, and the database must stay open meanwhile.</summary>
internal readonly ref struct SeparateValue
{
    private readonly PinnedValue _record;

    /// <exception cref="StorageCorruptionException">The value is damaged.</exception>
    internal SeparateValue(TableDatabase database, nint readOptions, scoped ReadOnlySpan<byte> key, long modRevision)
    {
        if (!database.HasValuesFamily) return;
        _record = database.Get(Family.Values, readOptions, SeparateValueRecord.ValueKey(key, modRevision));
        if (!_record.Found) return;
        try
        {
            Header = ValueRecord.Decode(_record.Bytes, key, database.Directory, out ReadOnlySpan<byte> value);
            Bytes = value;
            if (Header.ModRevision != modRevision)
                throw FormatError.Of(database.Directory, "values", key, $"has revision {Header.ModRevision} instead of {modRevision}");
        }
        catch
        {
            _record.Dispose();
            throw;
        }
    }

    /// <summary>False if the version is not separate, or if it was replaced and has been deleted since.</summary>
    internal bool Found => _record.Found;

    internal RecordHeader Header { get; }

    internal ReadOnlySpan<byte> Bytes { get; }

    /// <summary>The memory that holds the value. A class can own that in place of this struct.</summary>
    internal PinnedValue Record => _record;

    public void Dispose() => _record.Dispose();
}
