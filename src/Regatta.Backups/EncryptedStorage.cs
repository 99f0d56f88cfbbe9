namespace Regatta.Backups;

/// <summary>
/// Wraps a backup storage to encrypt and authenticate every file. Rejects files that were not written with the given key.
/// </summary>
/// <remarks>
/// The key's id is appended to the name of each table file. This stops a new backup from reusing an interrupted backup's files if they are
/// unencrypted or use a different key.
/// </remarks>
internal sealed class EncryptedStorage(IBackupStorage storage, BackupKey key) : IBackupStorage
{
    private readonly string _suffix = "." + Convert.ToHexStringLower(key.Id);

    public bool HasChecksums => storage.HasChecksums;

    public async Task<IReadOnlyList<StoredFile>> ListAsync(string folder, CancellationToken cancellationToken)
    {
        string suffix = folder == BackupSet.Files ? _suffix : "";
        return
        [
            .. (await storage.ListAsync(folder, cancellationToken)).Where(file => file.Name.EndsWith(suffix, StringComparison.Ordinal))
                .Select(file => file with { Name = file.Name[..^suffix.Length], Bytes = EncryptedFile.ContentBytes(file.Bytes) }),
        ];
    }

    public async Task<Stream> ReadAsync(string name, CancellationToken cancellationToken)
    {
        Stream stored = await storage.ReadAsync(Stored(name), cancellationToken);
        try
        {
            return await EncryptedFile.OpenAsync(stored, key, Stored(name), cancellationToken);
        }
        catch
        {
            await stored.DisposeAsync();
            throw;
        }
    }

    public Task WriteAsync(string name, Func<Stream, Task> write, CancellationToken cancellationToken) => storage.WriteAsync(
        Stored(name), target => EncryptedFile.WriteAsync(target, key, Stored(name), write, cancellationToken), cancellationToken);

    public Task DeleteAsync(string name, CancellationToken cancellationToken) => storage.DeleteAsync(Stored(name), cancellationToken);

    public void Dispose() => storage.Dispose();

    private string Stored(string name) => name.StartsWith(BackupSet.Files + "/", StringComparison.Ordinal) ? name + _suffix : name;
}
