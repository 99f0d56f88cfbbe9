using System.Collections.Concurrent;
using System.IO.Hashing;
using Regatta.Core;
using Regatta.Protocol.V1Ext;

namespace Regatta.Backups;

// Copies the files of tables from a site to the storage.
public sealed partial class BackupSet
{
    private const int MaxAttempts = 5;

    private static readonly TimeSpan Pause = TimeSpan.FromSeconds(1);
    private static readonly TimeSpan ReadBackTtl = TimeSpan.FromDays(1);

    // When files in a storage with its own checksums were last found intact. An overwritten file has another key.
    private readonly ConcurrentDictionary<StoredFile, long> _readBack = new();

    private async Task<BackupManifest> CopyAsync(
        ITableSource source, IReadOnlyList<string> tables, DateTimeOffset created, Sending sending, CancellationToken token)
    {
        CatalogueCopy? listed = tables.Count > 0 ? null : await RetriedAsync(() => source.CopyCatalogueAsync(token), token);
        List<BackedUpTable> copied = [];
        List<string> missing = [];
        foreach (string name in listed?.Tables ?? tables)
        {
            if (await RetriedAsync(() => CopyUnlessDamagedAsync(name), token) is { } table)
                copied.Add(table);
        }

        if (copied is [] && missing is [var first, ..])
            throw new BackupException($"table {first} is damaged, and there is no intact table to back up");
        if (listed is null)
            return BackupManifest.Of(created, source.Node, [.. copied], catalogue: null);
        // Copy the access rules after the tables, so that the rules are not older than the data that they protect.
        AccessCopy access = (await RetriedAsync(() => source.CopyCatalogueAsync(token), token)).Access ?? new AccessCopy();
        BackedUpCatalogue catalogue = new(listed.Revision, [.. access.Rules], access.Tokens.ToDictionary())
        {
            Epoch = listed.Epoch,
            Quotas = listed.Quotas?.ToString(),
            Invitations = access.Invitations.Count > 0 ? access.Invitations : null,
            Placements = access.Placements.Count > 0 ? access.Placements : null,
        };
        BackupManifest manifest = BackupManifest.Of(created, source.Node, [.. copied], catalogue);
        return missing is [] ? manifest : manifest with { Catalogue = null, Incomplete = new IncompleteSite(missing, catalogue) };

        // Each attempt asks again, because the previous one may have found the damage.
        async Task<BackedUpTable?> CopyUnlessDamagedAsync(string name)
        {
            if (listed is null || !source.IsDamaged(name))
                return await CopyTableAsync(source, name, isListed: listed is not null, sending, token);
            missing.Add(name);
            return null;
        }
    }

    /// <summary>Takes a snapshot of one table, and uploads the files that are not stored yet.</summary>
    /// <returns>The table's manifest entry, or null if the table was deleted after the backup read the list of tables.</returns>
    private async Task<BackedUpTable?> CopyTableAsync(
        ITableSource source, string name, bool isListed, Sending sending, CancellationToken token)
    {
        if (await source.CopyAsync(name, token) is { } first)
        {
            await using ResumingCopy copy = new(first, () => RetriedAsync(() => source.CopyAsync(name, token), token));
            return await SendAsync(copy, name, sending, token);
        }

        if (!isListed)
            throw new BackupException($"there is no table {name} to back up; `regatta table list` shows the tables");
        return (await source.CopyCatalogueAsync(token)).Tables.Contains(name)
            ? throw new TryAgainException($"table {name} exists, but the node does not serve it yet")
            : null;
    }

    /// <summary>
    /// Runs an operation that reads from the site, and retries it after a temporary failure. A retry might reach a different node, and
    /// skips the files that are already uploaded.
    /// </summary>
    private async Task<T> RetriedAsync<T>(Func<Task<T>> read, CancellationToken token)
    {
        for (int attempt = 1; ; attempt++)
        {
            try
            {
                return await read();
            }
            catch (TryAgainException) when (attempt < MaxAttempts)
            {
                await Task.Delay(Pause, time, token);
            }
        }
    }

    private async Task<BackedUpTable> SendAsync(ResumingCopy copy, string name, Sending sending, CancellationToken token)
    {
        if (FormatVersion.Mismatch("the node", copy.Files.FormatVersion) is { } mismatch)
            throw new BackupException(
                $"cannot back up the node, because this regatta executable uses a different data format ({mismatch}); "
                + "run the backup with the same Regatta version as the node");
        BackedUpTable table = BackedUpTable.Of(name, copy.Files, file => sending.Names.GetValueOrDefault(file, $"{file}-{sending.Id}"));
        if (sending.HistoryId is { } known)
            ThrowIfOther(known, table.HistoryId);
        long done = 0;
        for (int index = 0; index < table.Files.Length; index++)
        {
            BackedUpFile file = table.Files[index];
            if (!sending.Intact.Contains(file.Stored) && !await CanReuseAsync(table, file, sending, token))
            {
                await storage.WriteAsync(PathOf(file), stream => SendAsync(copy, file, index, stream, token), token);
                sending.Bytes += file.Bytes;
                if (sending.Present.ContainsKey(file.Stored))
                    sending.Repaired.Add(PathOf(file));
            }

            sending.Intact.Add(file.Stored);
            sending.Progress.Report(new BackupProgress(name, done += file.Bytes, table.Bytes));
        }

        return table;
    }

    /// <summary>Whether the storage has an intact copy of a file. Reads it back to compare its hash with that of the node's file.</summary>
    private async Task<bool> CanReuseAsync(BackedUpTable table, BackedUpFile file, Sending sending, CancellationToken token)
    {
        if (!sending.Present.TryGetValue(file.Stored, out StoredFile stored) || stored.Bytes != file.Bytes)
            return false;
        if (_readBack.ContainsKey(stored))
            return true;
        if (await new BackupVerifier(storage).FindDamageAsync(table, file, token) is not null)
            return false;
        if (storage.HasChecksums)
            _readBack[stored] = time.GetTimestamp();
        return true;
    }

    private async Task<bool> HasFilesAsync(StoredBackup backup, CancellationToken token) =>
        !FilesOf([backup]).Except((await storage.ListAsync(Files, token)).Select(static file => file.Name)).Any();

    /// <summary>
    /// Throws if this location holds another site's backups. If two sites shared it, one site's backups would count as newer and displace
    /// the other's.
    /// </summary>
    private static void ThrowIfOther(string known, string history)
    {
        if (known != history)
            throw new BackupException(
                $"this location has the backups of another deployment (id {known}); "
                    + $"use another location for this deployment (id {history})");
    }

    private static async Task SendAsync(ResumingCopy copy, BackedUpFile file, int index, Stream target, CancellationToken token)
    {
        XxHash128 hash = new();
        for (long offset = 0; offset < file.Bytes;)
        {
            uint count = (uint)Math.Min(uint.MaxValue, file.Bytes - offset);
            ReadOnlyMemory<byte> part = await copy.ReadAsync(
                new FilePart { File = (uint)index, Offset = (ulong)offset, Count = count }, token);
            hash.Append(part.Span);
            await target.WriteAsync(part, token);
            offset += part.Length;
        }

        if (Convert.ToHexStringLower(hash.GetCurrentHash()) != file.Hash)
            throw new BackupException(
                $"the backup failed: file {file.Name} arrived with a wrong checksum; try again, and use another node if this persists");
    }

    /// <summary>The state of a backup in progress: which files the storage already has, and how many bytes were uploaded.</summary>
    private sealed class Sending(string id, IProgress<BackupProgress> progress)
    {
        public string Id => id;

        /// <summary>
        /// Maps each content hash to the file's name in the storage. If the stored file is missing or damaged, it is uploaded again under
        /// the same name. That also repairs the older backups that reference it.
        /// </summary>
        public Dictionary<string, string> Names { get; } = [];

        /// <summary>The files that the storage had when the backup started, by their name.</summary>
        public Dictionary<string, StoredFile> Present { get; } = [];

        /// <summary>The names of the stored files that this backup has checked or uploaded.</summary>
        public HashSet<string> Intact { get; } = [];

        public List<string> Repaired { get; } = [];

        /// <summary>The manifests of the most recent backups that existed when this backup started.</summary>
        public List<BackupManifest> Earlier { get; } = [];

        public IProgress<BackupProgress> Progress => progress;

        public long Bytes { get; set; }

        /// <summary>The random id of the deployment that the existing backups came from, or null if there are no backups.</summary>
        public string? HistoryId { get; set; }
    }
}
