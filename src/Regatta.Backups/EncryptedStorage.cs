namespace Regatta.Backups;

/// <summary>Encrypts and authenticates every file of another storage, and refuses files that were not written with its key.</summary>
/// <remarks>
/// The names of table files end with the key's id, so that a backup never reuses files that an interrupted backup wrote with another key or
/// unencrypted.
/// </remarks>
internal sealed class EncryptedStorage(IBackupStorage storage, BackupKey key) : IBackupStorage
{
    private readonly string _suffix = "." + Convert.ToHexStringLower(key.Id);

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
