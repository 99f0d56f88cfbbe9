namespace Regatta.Backups;

/// <summary>
/// Wraps a backup storage to encrypt and authenticate every file. Rejects files that were not written with the given key.
/// </summary>
/// <remarks>
/// The key's fingerprint is appended to the name of each table file. This stops a new backup from reusing an interrupted backup's files if
/// they are unencrypted or use a different key.
/// </remarks>
internal sealed class EncryptedBackupStorage(IBackupStorage storage, BackupEncryptionKey key) : IBackupStorage
{
    private readonly string _keyFingerprintSuffix = "." + Convert.ToHexStringLower(key.Fingerprint);

    public bool HasChecksums => storage.HasChecksums;

    public async Task<IReadOnlyList<StoredFile>> ListAsync(string folder, CancellationToken cancellationToken)
    {
        string suffix = folder == BackupRepository.FilesFolder ? _keyFingerprintSuffix : "";
        return
        [
            .. (await storage.ListAsync(folder, cancellationToken)).Where(file => file.Name.EndsWith(suffix, StringComparison.Ordinal))
                .Select(file => file with { Name = file.Name[..^suffix.Length], Bytes = EncryptedFile.GetPlaintextSize(file.Bytes) }),
        ];
    }

    public async Task<Stream> ReadAsync(string name, CancellationToken cancellationToken)
    {
        Stream ciphertext = await storage.ReadAsync(GetStoredName(name), cancellationToken);
        try
        {
            return await EncryptedFile.OpenAsync(ciphertext, key, GetStoredName(name), cancellationToken);
        }
        catch
        {
            await ciphertext.DisposeAsync();
            throw;
        }
    }

    public Task WriteAsync(string name, Func<Stream, Task> write, CancellationToken cancellationToken) => storage.WriteAsync(
        GetStoredName(name), target => EncryptedFile.WriteAsync(target, key, GetStoredName(name), write, cancellationToken),
        cancellationToken);

    public Task DeleteAsync(string name, CancellationToken cancellationToken) =>
        storage.DeleteAsync(GetStoredName(name), cancellationToken);

    public Task<DateTimeOffset?> FindExpiryAsync(string name, CancellationToken cancellationToken) =>
        storage.FindExpiryAsync(GetStoredName(name), cancellationToken);

    public void Dispose() => storage.Dispose();

    private string GetStoredName(string name) =>
        name.StartsWith(BackupRepository.FilesFolder + "/", StringComparison.Ordinal) ? name + _keyFingerprintSuffix : name;
}
