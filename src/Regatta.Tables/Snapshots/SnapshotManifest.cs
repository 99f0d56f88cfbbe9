using Regatta.Core;
using Regatta.Storage.Stores;

namespace Regatta.Tables.Snapshots;

/// <param name="Id">A random id by which the serving node identifies the snapshot.</param>
/// <param name="Applied">The last Raft index, term and revision that the snapshot includes.</param>
/// <param name="LeaderTerm">
/// The serving node's Raft term when the snapshot was requested; at least the term of <paramref name="Applied"/>.
/// </param>
public sealed record SnapshotManifest(Guid Id, AppliedState Applied, long LeaderTerm, IReadOnlyList<SnapshotFile> Files)
{
    public long Bytes => Files.Sum(file => file.Bytes);

    /// <summary>Reads every file in full to compute its hash.</summary>
    internal static SnapshotManifest FromDirectory(Guid id, string directory, Func<long> getLeaderTerm, CancellationToken cancellationToken)
    {
        AppliedState applied = TableStore.ReadFlushed(directory);
        SnapshotFile[] files = [.. Directory.EnumerateFiles(directory).Order(StringComparer.Ordinal)
            .Select(path => SnapshotFile.FromPath(path, cancellationToken))];
        return new SnapshotManifest(id, applied, getLeaderTerm(), files);
    }

    /// <remarks>
    /// Layout, little-endian: <c>[id, 16 bytes][index i64][term i64][revision i64][incarnation's history id, 16 bytes][incarnation's number
    /// i64][chain hash u128][leader's term i64][file count i32]</c>, then for each file <c>[name length u8][name][size i64][hash u128]</c>.
    /// </remarks>
    internal void WriteTo(BinaryWriter writer)
    {
        WriteGuid(writer, Id);
        writer.Write(Applied.Index);
        writer.Write(Applied.Term);
        writer.Write(Applied.Revision);
        WriteGuid(writer, Applied.Incarnation.History);
        writer.Write(Applied.Incarnation.Number);
        WriteUInt128(writer, Applied.Chain.Value);
        writer.Write(LeaderTerm);
        writer.Write(Files.Count);
        foreach (SnapshotFile file in Files)
        {
            writer.Write((byte)file.Name.Length);
            foreach (char letter in file.Name)
                writer.Write((byte)letter);
            writer.Write(file.Bytes);
            WriteUInt128(writer, file.Hash);
        }
    }

    /// <exception cref="InvalidDataException">A field is missing or invalid.</exception>
    internal static SnapshotManifest ReadFrom(ref SnapshotMessageReader reader)
    {
        Guid id = reader.ReadGuid();
        AppliedState applied = new(
            reader.ReadNonNegative("the index"), reader.ReadNonNegative("the term"), reader.ReadNonNegative("the revision"),
            new Incarnation(reader.ReadGuid(), reader.ReadNonNegative("the incarnation")), new ChainHash(reader.ReadUInt128()));
        long leaderTerm = reader.ReadNonNegative("the leader's term");
        if (leaderTerm < applied.Term)
            throw reader.Malformed($"the leader's term {leaderTerm} is lower than the state's, {applied.Term}");
        return new SnapshotManifest(id, applied, leaderTerm, ReadFiles(ref reader));
    }

    private static List<SnapshotFile> ReadFiles(ref SnapshotMessageReader reader)
    {
        int count = reader.ReadNonNegative32("the number of files");
        if (count == 0)
            throw reader.Malformed("it has no files");
        List<SnapshotFile> files = [];
        HashSet<string> names = [];
        long total = 0;
        for (int i = 0; i < count; i++)
        {
            SnapshotFile file = new(reader.ReadString(), reader.ReadNonNegative("a file's length"), reader.ReadUInt128());
            if (!SnapshotFile.IsSafeName(file.Name))
                throw reader.Malformed($"'{file.Name}' is not a plain file name");
            if (!names.Add(file.Name))
                throw reader.Malformed($"file '{file.Name}' is there twice");
            if (file.Bytes > long.MaxValue - total)
                throw reader.Malformed("the total size of its files overflows");
            total += file.Bytes;
            files.Add(file);
        }

        return files;
    }

    private static void WriteGuid(BinaryWriter writer, Guid value) => writer.Write(value.ToByteArray(bigEndian: true));

    private static void WriteUInt128(BinaryWriter writer, UInt128 value)
    {
        writer.Write((ulong)value);
        writer.Write((ulong)(value >> 64));
    }
}
