using System.IO.Hashing;

namespace Regatta.Client.Caching;

/// <summary>The content of a cache's snapshot file.</summary>
/// <param name="SessionToken">Keeps the next run from listing an older revision at a node that lags.</param>
/// <param name="FreshAsOf">The entries include every write that was acknowledged before this time. Null if unknown.</param>
internal sealed record SavedSnapshot(long Revision, string SessionToken, DateTimeOffset? FreshAsOf, IReadOnlyList<TableEntry> Entries);

/// <summary>Reads and writes the snapshot file of one prefix. Several processes can share the file. Not thread-safe.</summary>
/// <remarks>
/// The file has the fields that <see cref="Write"/> gives to a <see cref="BinaryWriter"/>, followed by their XXH3-64 hash.
/// </remarks>
internal sealed class SnapshotFile(string path, string table, string prefix)
{
    private const string FormatName = "regatta-cache-1";
    private const int BufferBytes = 1 << 20;
    private const UnixFileMode OwnerOnly = UnixFileMode.UserRead | UnixFileMode.UserWrite;

    private static readonly TimeSpan LeftoverAge = TimeSpan.FromMinutes(10);

    // The application can change its working directory later.
    private readonly string _path = Path.GetFullPath(path);
    private bool _hasWritten;

    /// <returns>Null if the file is missing or damaged, or belongs to another table or prefix.</returns>
    public SavedSnapshot? Read()
    {
        try
        {
            using BinaryReader reader = OpenReader();
            return HasValidHash(reader) && ReadOwner(reader) == (table, prefix) ? ReadSnapshot(reader) : null;
        }
        catch (Exception e) when (e is IOException or UnauthorizedAccessException)
        {
            return null;
        }
    }

    /// <summary>Replaces the file atomically, so that a crash leaves the previous version. Creates its directory.</summary>
    /// <exception cref="IOException">The file cannot be written, or another cache writes it too.</exception>
    /// <exception cref="UnauthorizedAccessException">The process has no permission to write the file.</exception>
    public void Write(SavedSnapshot snapshot)
    {
        // Before the first write, the file can be that of an earlier version of the application.
        if (_hasWritten)
            ThrowIfShared();
        DirectoryInfo directory = Directory.CreateDirectory(Path.GetDirectoryName(_path)!);
        string temporaryPath = $"{_path}.{Guid.NewGuid():N}.part";
        try
        {
            using (BinaryWriter writer = new(CreateFile(temporaryPath)))
            {
                WriteFields(writer, snapshot);
                writer.Write(Hash(writer.BaseStream, writer.BaseStream.Length));
            }

            File.Move(temporaryPath, _path, overwrite: true);
        }
        finally
        {
            File.Delete(temporaryPath);
        }

        if (!_hasWritten)
            DeleteLeftovers(directory);
        _hasWritten = true;
    }

    private static FileStream CreateFile(string path)
    {
        FileStreamOptions options = new()
        {
            Mode = FileMode.CreateNew,
            Access = FileAccess.ReadWrite,
            Options = FileOptions.WriteThrough,
            BufferSize = BufferBytes,
        };
        if (!OperatingSystem.IsWindows())
            options.UnixCreateMode = OwnerOnly;
        return new FileStream(path, options);
    }

    /// <summary>Hashes the start of the stream, and leaves its position after that.</summary>
    private static ulong Hash(Stream stream, long length)
    {
        XxHash3 hash = new();
        byte[] buffer = new byte[Math.Min(length, BufferBytes)];
        stream.Position = 0;
        while (stream.Position < length)
        {
            Span<byte> block = buffer.AsSpan(0, (int)Math.Min(buffer.Length, length - stream.Position));
            stream.ReadExactly(block);
            hash.Append(block);
        }

        return hash.GetCurrentHashAsUInt64();
    }

    /// <summary>Leaves the reader at the start of the file.</summary>
    private static bool HasValidHash(BinaryReader reader)
    {
        long length = reader.BaseStream.Length - sizeof(ulong);
        bool isValid = length > 0 && Hash(reader.BaseStream, length) == reader.ReadUInt64();
        reader.BaseStream.Position = 0;
        return isValid;
    }

    private static (string Table, string Prefix)? ReadOwner(BinaryReader reader) =>
        reader.ReadString() == FormatName ? (reader.ReadString(), reader.ReadString()) : null;

    private static SavedSnapshot ReadSnapshot(BinaryReader reader)
    {
        long revision = reader.ReadInt64();
        string sessionToken = reader.ReadString();
        long freshAsOfTicks = reader.ReadInt64();
        TableEntry[] entries = new TableEntry[reader.ReadInt32()];
        for (int i = 0; i < entries.Length; i++)
            entries[i] = new TableEntry(KeyEncoding.Decode(ReadBytes(reader)), ReadBytes(reader), reader.ReadInt64());
        DateTimeOffset? freshAsOf = freshAsOfTicks == 0 ? null : new DateTimeOffset(freshAsOfTicks, TimeSpan.Zero);
        return new SavedSnapshot(revision, sessionToken, freshAsOf, entries);
    }

    private static byte[] ReadBytes(BinaryReader reader) => reader.ReadBytes(reader.Read7BitEncodedInt());

    private static void WriteBytes(BinaryWriter writer, ReadOnlySpan<byte> bytes)
    {
        writer.Write7BitEncodedInt(bytes.Length);
        writer.Write(bytes);
    }

    private BinaryReader OpenReader() => new(new FileStream(_path, FileMode.Open, FileAccess.Read, FileShare.Read | FileShare.Delete));

    private void WriteFields(BinaryWriter writer, SavedSnapshot snapshot)
    {
        writer.Write(FormatName);
        writer.Write(table);
        writer.Write(prefix);
        writer.Write(snapshot.Revision);
        writer.Write(snapshot.SessionToken);
        writer.Write(snapshot.FreshAsOf?.UtcTicks ?? 0);
        writer.Write(snapshot.Entries.Count);
        foreach (TableEntry entry in snapshot.Entries)
        {
            WriteBytes(writer, KeyEncoding.Encode(entry.Key).Span);
            WriteBytes(writer, entry.Value.Span);
            writer.Write(entry.Revision);
        }
    }

    /// <summary>Deletes the temporary files of processes that crashed. Recent ones might still be in use.</summary>
    private void DeleteLeftovers(DirectoryInfo directory)
    {
        DateTime cutoff = File.GetLastWriteTimeUtc(_path) - LeftoverAge;
        foreach (FileInfo leftover in directory.EnumerateFiles($"{Path.GetFileName(_path)}.*.part"))
        {
            if (leftover.LastWriteTimeUtc < cutoff)
                leftover.Delete();
        }
    }

    private void ThrowIfShared()
    {
        if (!File.Exists(_path))
            return;
        using BinaryReader reader = OpenReader();
        if (!HasValidHash(reader) || ReadOwner(reader) is not { } owner || owner == (table, prefix))
            return;
        throw new IOException($"the cache of '{owner.Prefix}' in table {owner.Table} also uses {_path}; give each cache its own file");
    }
}
