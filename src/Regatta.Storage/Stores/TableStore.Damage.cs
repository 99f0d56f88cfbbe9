using Regatta.Storage.Rocks;

namespace Regatta.Storage.Stores;

public sealed partial class TableStore
{
    private string? _damage;

    /// <summary>
    /// The first damage that any call has found, or null. Reads of the other blocks go on: each has its own checksum. Thread-safe.
    /// </summary>
    public string? Damage => Volatile.Read(ref _damage);

    /// <summary>Called when <see cref="Damage"/> is set, on the thread that found it. Must not block.</summary>
    public Action? OnDamage { get; set; }

    /// <summary>Checks every block of the table, and sets or clears <see cref="Damage"/>. Blocks while it reads all files.</summary>
    /// <exception cref="StorageCorruptionException">A file is damaged.</exception>
    public void Verify()
    {
        RunFileCheck(() => TableFileVerifier.Verify(Directory));
        DamageMark.Clear(Directory);
        Volatile.Write(ref _damage, null);
    }

    /// <summary>Checks that the table could be opened again.</summary>
    /// <returns>The numbers of the SST and blob files in ascending order, for <see cref="VerifyFile"/>.</returns>
    /// <exception cref="StorageCorruptionException">A file is damaged.</exception>
    public long[] VerifyMetadataAndListSsts()
    {
        using DatabasePin pin = _database.Pin();
        RunFileCheck(() => TableFileVerifier.Verify(Directory, withBlocks: false));
        return [.. ListDataFiles().Select(static file => file.Number).Order()];
    }

    /// <param name="scratchPath">An unused path on the table's file system.</param>
    /// <returns>The file's size in bytes, or 0 if a compaction has replaced it.</returns>
    /// <exception cref="StorageCorruptionException">The file is damaged.</exception>
    public long VerifyFile(long number, string scratchPath)
    {
        LiveFile file = default;
        RunFileCheck(() =>
        {
            file = ListDataFiles().Find(live => live.Number == number);
            if (file != default) TableFileVerifier.VerifyFile(Directory, file, scratchPath);
        });
        return file.Bytes;
    }

    /// <summary>Creates a <see cref="Checkpoint"/> for another node or a backup, and checks every block of it.</summary>
    /// <exception cref="StorageCorruptionException">The table is damaged. The caller deletes the directory.</exception>
    public void CreateVerifiedCheckpoint(string directory)
    {
        if (Damage is { } damage) throw new StorageCorruptionException(damage);
        Checkpoint(directory);
        try
        {
            TableFileVerifier.Verify(directory);
        }
        catch (StorageCorruptionException e)
        {
            // The checkpoint's files are links to the table's, so name those.
            string message = e.Message.Replace(directory, Directory, StringComparison.Ordinal);
            RecordDamage(message);
            throw new StorageCorruptionException(message, e);
        }
    }

    /// <summary>Keeps the table from being opened for as long as it is damaged. Works after the store is closed, too.</summary>
    public void MarkUnusable() => DamageMark.Set(Directory, isUnusable: true);

    private List<LiveFile> ListDataFiles() => [.. _database.ListFiles(), .. _database.ListBlobFiles()];

    private void RunFileCheck(Action check)
    {
        using DatabasePin pin = _database.Pin();
        _database.RunFileCheck(check);
    }

    private void RecordDamage(string message)
    {
        if (Interlocked.CompareExchange(ref _damage, message, null) is not null) return;
        DamageMark.Set(Directory, isUnusable: false);
        OnDamage?.Invoke();
    }
}
