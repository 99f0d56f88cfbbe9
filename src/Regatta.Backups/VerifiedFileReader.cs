using System.IO.Hashing;
using Regatta.Protocol.V1Ext;

namespace Regatta.Backups;

/// <summary>
/// Reads parts of a backed-up table's files from the storage, after checking each file against its hash. Not thread-safe.
/// </summary>
internal sealed class VerifiedFileReader(IBackupStorage storage, BackedUpTable table) : IAsyncDisposable
{
    // A few open files are enough, because a restore reads the files roughly in order.
    private const int MaxOpenFiles = 4;

    private readonly List<(int Index, Stream Content)> _openFiles = [];

    public static BackupException FileError(BackedUpTable table, BackedUpFile file, string state, Exception? cause = null)
    {
        string problem = $"{BackupRepository.GetFilePath(file)} is {state}";
        return new BackupException($"table {table.Name}: {problem}", cause) { MessageWithoutTable = problem };
    }

    /// <summary>Opens a backed-up file and reads it to the end to verify its hash.</summary>
    /// <exception cref="BackupException">The file is missing or damaged. The message includes its path.</exception>
    public static async Task<Stream> OpenAsync(IBackupStorage storage, BackedUpTable table, BackedUpFile file, CancellationToken token)
    {
        Stream content;
        try
        {
            content = await storage.ReadAsync(BackupRepository.GetFilePath(file), token);
        }
        catch (FileNotFoundException e)
        {
            throw FileError(table, file, "missing", e);
        }

        try
        {
            XxHash128 hash = new();
            await hash.AppendAsync(content, token);
            if (Convert.ToHexStringLower(hash.GetCurrentHash()) != file.Hash)
                throw FileError(table, file, "damaged");
            return content;
        }
        catch
        {
            await content.DisposeAsync();
            throw;
        }
    }

    public async Task<ReadOnlyMemory<byte>> ReadAsync(FilePart part, CancellationToken token)
    {
        Stream? content = _openFiles.FirstOrDefault(file => file.Index == part.File).Content;
        if (content is null)
        {
            if (_openFiles.Count == MaxOpenFiles)
            {
                await _openFiles[0].Content.DisposeAsync();
                _openFiles.RemoveAt(0);
            }

            _openFiles.Add(((int)part.File, content = await OpenAsync(storage, table, table.Files[(int)part.File], token)));
        }

        content.Position = (long)part.Offset;
        byte[] bytes = new byte[part.Count];
        await content.ReadExactlyAsync(bytes, token);
        return bytes;
    }

    public async ValueTask DisposeAsync()
    {
        foreach ((_, Stream content) in _openFiles)
            await content.DisposeAsync();
    }
}
