using System.Collections.Concurrent;
using System.IO.Hashing;
using Regatta.Core;
using Regatta.Protocol.V1Ext;

namespace Regatta.Backups;

public sealed partial class BackupRepository
{
    private const int MaxSourceAttempts = 5;

    private static readonly TimeSpan SourceRetryDelay = TimeSpan.FromSeconds(1);
    private static readonly TimeSpan VerificationTtl = TimeSpan.FromDays(1);

    // When files in a storage with its own checksums were last found intact. An overwritten file has another key.
    private readonly ConcurrentDictionary<StoredFile, long> _verifiedAtByFile = new();

    private async Task<BackupManifest> CopyTablesAsync(
        IBackupSource source, IReadOnlyList<string> tables, DateTimeOffset createdAt, UploadState upload, CancellationToken token)
    {
        CatalogueCopy? listing = null;
        if (tables.Count == 0)
            listing = await RetryAsync(() => source.CopyCatalogueAsync(token), token);
        List<BackedUpTable> copiedTables = [];
        List<string> damagedTables = [];
        foreach (string name in listing?.Tables ?? tables)
        {
            if (await RetryAsync(() => CopyUnlessDamagedAsync(name), token) is { } table)
                copiedTables.Add(table);
        }

        if (copiedTables is [] && damagedTables is [var damagedTable, ..])
            throw new BackupException($"table {damagedTable} is damaged, and there is no intact table to back up");
        if (listing is null)
            return BackupManifest.Create(createdAt, source.NodeName, [.. copiedTables], catalogue: null);
        // Copy the access rules after the tables, so that the rules are not older than the data that they protect.
        AccessCopy access = (await RetryAsync(() => source.CopyCatalogueAsync(token), token)).Access ?? new AccessCopy();
        BackedUpCatalogue catalogue = new(listing.Revision, [.. access.Rules], access.Tokens.ToDictionary())
        {
            Epoch = listing.Epoch,
            Quotas = listing.Quotas?.ToString(),
            Invitations = access.Invitations.Count > 0 ? access.Invitations : null,
            Placements = access.Placements.Count > 0 ? access.Placements : null,
        };
        BackupManifest manifest = BackupManifest.Create(createdAt, source.NodeName, [.. copiedTables], catalogue);
        if (damagedTables is [])
            return manifest;
        return manifest with { Catalogue = null, Incomplete = new IncompleteSite(damagedTables, catalogue) };

        // Each attempt asks again, because the previous one may have found the damage.
        async Task<BackedUpTable?> CopyUnlessDamagedAsync(string name)
        {
            if (listing is null || !source.IsDamaged(name))
                return await CopyTableAsync(source, name, isListed: listing is not null, upload, token);
            damagedTables.Add(name);
            return null;
        }
    }

    /// <summary>Takes a snapshot of one table, and uploads the files that are not stored yet.</summary>
    /// <returns>The table's manifest entry, or null if the table was deleted after the backup read the list of tables.</returns>
    private async Task<BackedUpTable?> CopyTableAsync(
        IBackupSource source, string name, bool isListed, UploadState upload, CancellationToken token)
    {
        if (await source.OpenSnapshotAsync(name, token) is { } snapshot)
        {
            await using ResumableSnapshotReader reader =
                new(snapshot, () => RetryAsync(() => source.OpenSnapshotAsync(name, token), token));
            return await UploadTableAsync(reader, name, upload, token);
        }

        if (!isListed)
            throw new BackupException($"there is no table {name} to back up; `regatta table list` shows the tables");
        if ((await source.CopyCatalogueAsync(token)).Tables.Contains(name))
            throw new SourceUnavailableException($"table {name} exists, but the node does not serve it yet");
        return null;
    }

    /// <summary>
    /// Runs an operation that reads from the site, and retries it after a temporary failure. A retry might reach a different node, and
    /// skips the files that are already uploaded.
    /// </summary>
    private async Task<T> RetryAsync<T>(Func<Task<T>> read, CancellationToken token)
    {
        for (int attempt = 1; ; attempt++)
        {
            try
            {
                return await read();
            }
            catch (SourceUnavailableException) when (attempt < MaxSourceAttempts)
            {
                await Task.Delay(SourceRetryDelay, time, token);
            }
        }
    }

    private async Task<BackedUpTable> UploadTableAsync(
        ResumableSnapshotReader reader, string name, UploadState upload, CancellationToken token)
    {
        if (StorageVersion.DescribeUnreadable("the node", reader.Files.FormatVersion) is { } mismatch)
            throw new BackupException(
                $"cannot back up the node, because this regatta executable uses a different data format ({mismatch}); "
                + "run the backup with the same Regatta version as the node");
        BackedUpTable table = BackedUpTable.Create(
            name, reader.Files, file => upload.StoredNamesByContentHash.GetValueOrDefault(file, $"{file}-{upload.BackupId}"));
        if (upload.ExistingBackupsHistoryId is { } storedHistoryId)
            ThrowIfOtherDeployment(storedHistoryId, table.HistoryId);
        long doneBytes = 0;
        for (int index = 0; index < table.Files.Length; index++)
        {
            BackedUpFile file = table.Files[index];
            if (!upload.VerifiedFiles.Contains(file.Stored) && !await HasIntactCopyAsync(table, file, upload, token))
            {
                await storage.WriteAsync(GetFilePath(file), stream => UploadFileAsync(reader, file, index, stream, token), token);
                upload.UploadedBytes += file.Bytes;
                if (upload.ExistingFiles.ContainsKey(file.Stored))
                    upload.RepairedFiles.Add(GetFilePath(file));
            }

            upload.VerifiedFiles.Add(file.Stored);
            upload.Progress.Report(new BackupProgress(name, doneBytes += file.Bytes, table.Bytes));
        }

        return table;
    }

    /// <summary>Reads the stored file back to compare its hash with that of the node's file.</summary>
    private async Task<bool> HasIntactCopyAsync(BackedUpTable table, BackedUpFile file, UploadState upload, CancellationToken token)
    {
        if (!upload.ExistingFiles.TryGetValue(file.Stored, out StoredFile stored) || stored.Bytes != file.Bytes)
            return false;
        if (_verifiedAtByFile.ContainsKey(stored))
            return true;
        if (await new BackupVerifier(storage).FindDamageAsync(table, file, token) is not null)
            return false;
        if (storage.HasChecksums)
            _verifiedAtByFile[stored] = time.GetTimestamp();
        return true;
    }

    private async Task<bool> HasAllFilesAsync(StoredBackup backup, CancellationToken token) =>
        !GetStoredNames([backup]).Except((await storage.ListAsync(FilesFolder, token)).Select(static file => file.Name)).Any();

    /// <summary>If two deployments shared a location, the backups of one would count as newer and displace the other's.</summary>
    private static void ThrowIfOtherDeployment(string storedHistoryId, string historyId)
    {
        if (storedHistoryId != historyId)
            throw new BackupException(
                $"this location has the backups of another deployment (id {storedHistoryId}); "
                    + $"use another location for this deployment (id {historyId})");
    }

    private static async Task UploadFileAsync(
        ResumableSnapshotReader reader, BackedUpFile file, int index, Stream target, CancellationToken token)
    {
        XxHash128 hash = new();
        for (long offset = 0; offset < file.Bytes;)
        {
            uint count = (uint)Math.Min(uint.MaxValue, file.Bytes - offset);
            ReadOnlyMemory<byte> part = await reader.ReadAsync(
                new FilePart { File = (uint)index, Offset = (ulong)offset, Count = count }, token);
            hash.Append(part.Span);
            await target.WriteAsync(part, token);
            offset += part.Length;
        }

        if (Convert.ToHexStringLower(hash.GetCurrentHash()) != file.Hash)
            throw new BackupException(
                $"the backup failed: file {file.Name} arrived with a wrong checksum; try again, and use another node if this persists");
    }

    private sealed class UploadState(string id, IProgress<BackupProgress> progress)
    {
        public string BackupId => id;

        /// <summary>
        /// Maps each content hash to the file's name in the storage. If the stored file is missing or damaged, it is uploaded again under
        /// the same name. That also repairs the older backups that reference it.
        /// </summary>
        public Dictionary<string, string> StoredNamesByContentHash { get; } = [];

        public Dictionary<string, StoredFile> ExistingFiles { get; } = [];

        public HashSet<string> VerifiedFiles { get; } = [];

        public List<string> RepairedFiles { get; } = [];

        /// <summary>The manifests of the most recent backups that existed when this backup started.</summary>
        public List<BackupManifest> RecentManifests { get; } = [];

        public IProgress<BackupProgress> Progress => progress;

        public long UploadedBytes { get; set; }

        /// <summary>The random id of the deployment that the existing backups came from, or null if there are no backups.</summary>
        public string? ExistingBackupsHistoryId { get; set; }
    }
}
