using Regatta.Platform;
using Regatta.Storage.Files;

namespace Regatta.Backups;

/// <summary>Stores backups in a directory of the file system.</summary>
/// <param name="root">The path of the directory, which is created when the first file is written.</param>
internal sealed class DirectoryStorage(string root, TimeProvider time) : IBackupStorage
{
    private static readonly TimeSpan LongestWrite = TimeSpan.FromDays(1);

    private readonly string _incomplete = Path.Combine(root, "incomplete");

    public Task<IReadOnlyList<StoredFile>> ListAsync(string folder, CancellationToken cancellationToken)
    {
        DirectoryInfo directory = new(PathOf(folder));
        IReadOnlyList<StoredFile> found = directory.Exists
            ? [.. directory.EnumerateFiles()
                .Select(static file => new StoredFile(file.Name, file.Length, file.LastWriteTimeUtc))
                .OrderBy(static file => file.Name, StringComparer.Ordinal)]
            : [];
        return Task.FromResult(found);
    }

    public Task<Stream> ReadAsync(string name, CancellationToken cancellationToken)
    {
        try
        {
            return Task.FromResult<Stream>(new FileStream(PathOf(name), FileMode.Open, FileAccess.Read, FileShare.Read));
        }
        catch (DirectoryNotFoundException e)
        {
            throw new FileNotFoundException(e.Message, name, e);
        }
    }

    public async Task WriteAsync(string name, Func<Stream, Task> write, CancellationToken cancellationToken)
    {
        string path = PathOf(name);
        string parent = Path.GetDirectoryName(path)!;
        DurableFile.CreateDirectory(parent);
        DeleteLeftovers(Directory.CreateDirectory(_incomplete));
        string part = Path.Combine(_incomplete, Guid.NewGuid().ToString("N"));
        try
        {
            using (FileStream file = new(part, FileMode.CreateNew, FileAccess.Write, FileShare.None))
            {
                FileModes.DenyOthers(part);
                await write(file);
                await file.FlushAsync(cancellationToken);
                DurableFile.Sync(file.SafeFileHandle, part);
            }

            FileSystem.Replace(part, path);
            DurableFile.SyncDirectory(parent);
        }
        finally
        {
            File.Delete(part);
        }
    }

    public Task DeleteAsync(string name, CancellationToken cancellationToken)
    {
        File.Delete(PathOf(name));
        return Task.CompletedTask;
    }

    public void Dispose()
    {
    }

    /// <summary>Deletes the partial files left by processes that were killed while writing.</summary>
    private void DeleteLeftovers(DirectoryInfo incomplete)
    {
        foreach (FileInfo file in incomplete.EnumerateFiles())
        {
            // A file server's clock must agree with ours. It has dated the directory at the latest write.
            if (time.GetUtcNow() - file.LastWriteTimeUtc > LongestWrite
                && incomplete.LastWriteTimeUtc - file.LastWriteTimeUtc > LongestWrite)
                file.Delete();
        }
    }

    private string PathOf(string name) => Path.Combine(root, name);
}
