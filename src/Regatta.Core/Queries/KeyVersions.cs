using System.Collections.Immutable;
using Regatta.Core.Changes;

namespace Regatta.Core.Queries;

/// <summary>Versions of keys that were read together from one revision of the changelog.</summary>
/// <param name="Records">If a key has several records, the last one counts.</param>
/// <param name="Bytes">How many bytes were read. The records refer to them.</param>
/// <param name="IsWhole">Whether the revision has no further version of this kind, so that reading it again is useless.</param>
public readonly record struct KeyVersions(ImmutableArray<KeyRecord> Records, long Bytes, bool IsWhole)
{
    private const int PageBytes = 64 << 10;

    /// <summary>Adds the versions in a whole changelog record: the puts of part 0, or the copies of replaced values of another part.</summary>
    public static void Decode(in StoredChange record, ImmutableArray<KeyRecord>.Builder versions)
    {
        if (record.Part > 0)
        {
            versions.AddRange(ChangeCodec.ReadPreviousValues(record.Record));
            return;
        }

        foreach (Change change in ChangeCodec.Read(record.Record).Changes)
        {
            if (change is Change.Put put)
                versions.Add(new KeyRecord(put.Key, put.HeaderAt(record.Revision), put.Value));
        }
    }

    /// <summary>Implements <see cref="ITableReader.ReadVersions"/> for a store that has no index.</summary>
    internal static KeyVersions ReadWhole(ITableReader table, long revision, long modRevision)
    {
        ImmutableArray<KeyRecord>.Builder versions = ImmutableArray.CreateBuilder<KeyRecord>();
        long bytes = 0;
        bool wantsPuts = revision == modRevision;
        IChangeReader changes = table.OpenChanges(revision, wantsPuts ? ChangeParts.ChangesAndOrigin : ChangeParts.All);
        while (changes.Read(wantsPuts ? 1 : PageBytes) is ChangelogRead.Records { Items: var parts } && parts[0].Revision == revision)
        {
            foreach (StoredChange part in parts.Where(part => part.Revision == revision && part.Part == 0 == wantsPuts))
            {
                bytes += part.Record.Length;
                Decode(part, versions);
            }

            if (wantsPuts)
                break;
        }

        return new KeyVersions(versions.DrainToImmutable(), bytes, IsWhole: true);
    }
}
