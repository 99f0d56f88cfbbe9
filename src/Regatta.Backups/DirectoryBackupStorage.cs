using Regatta.Platform;
using Regatta.Storage.Files;

namespace Regatta.Backups;

/// <param name="root">The path of the directory, which is created when the first file is written.</param>
internal sealed class DirectoryBackupStorage(string root, TimeProvider time) : IBackupStorage
{
    private static readonly TimeSpan PartialFileTtl = TimeSpan.FromDays(1);

    private readonly string _tempDirectory = Path.Combine(root, "incomplete");

    public Task<IReadOnlyList<StoredFile>> ListAsync(string folder, CancellationToken cancellationToken)
    {
        DirectoryInfo directory = new(GetPath(folder));
        if (!directory.Exists)
            return Task.FromResult<IReadOnlyList<StoredFile>>([]);
        IReadOnlyList<StoredFile> files = [.. directory.EnumerateFiles()
            .Select(static file => new StoredFile(file.Name, file.Length, file.LastWriteTimeUtc))
            .OrderBy(static file => file.Name, StringComparer.Ordinal)];
        return Task.FromResult(files);
    }

    public Task<Stream> ReadAsync(string name, CancellationToken cancellationToken)
    {
        try
        {
            return Task.FromResult<Stream>(new FileStream(GetPath(name), FileMode.Open, FileAccess.Read, FileShare.Read));
        }
        catch (DirectoryNotFoundException e)
        {
            throw new FileNotFoundException(e.Message, name, e);
        }
    }

    public async Task WriteAsync(string name, Func<Stream, Task> write, CancellationToken cancellationToken)
    {
        string path = GetPath(name);
        DurableFile.CreateDirectory(Path.GetDirectoryName(path)!);
        DeleteStalePartialFiles(Directory.CreateDirectory(_tempDirectory));
        string tempPath = Path.Combine(_tempDirectory, Guid.NewGuid().ToString("N"));
        using FileReplacement replacement = new(path, FileModes.CreateForGroup(tempPath));
        await write(replacement.Stream);
        replacement.Commit();
    }

    public Task DeleteAsync(string name, CancellationToken cancellationToken)
    {
        File.Delete(GetPath(name));
        return Task.CompletedTask;
    }

    public void Dispose()
    {
    }

    /// <summary>Deletes the partial files left by processes that were killed while writing.</summary>
    private void DeleteStalePartialFiles(DirectoryInfo tempDirectory)
    {
        foreach (FileInfo file in tempDirectory.EnumerateFiles())
        {
            // A file server's clock must agree with ours. It has dated the directory at the latest write.
            if (time.GetUtcNow() - file.LastWriteTimeUtc > PartialFileTtl
                && tempDirectory.LastWriteTimeUtc - file.LastWriteTimeUtc > PartialFileTtl)
                file.Delete();
        }
    }

    private string GetPath(string name) => Path.Combine(root, name);
}
