using System.Globalization;
using System.IO.Hashing;
using System.Text.RegularExpressions;
using Regatta.Protocol.V1Ext;

namespace Regatta.Backups;

/// <param name="Id">The backup's start time in UTC, as text; it identifies the backup.</param>
public sealed record StoredBackup(string Id, BackupManifest Manifest);

/// <param name="UploadedBytes">Bytes uploaded; files that the storage already had do not count.</param>
/// <param name="RepairedFiles">The paths of stored files that were damaged, and were uploaded again.</param>
/// <param name="Loss">Set if the storage deletes files that backups need. The backup is stored, but must be reported as failed.</param>
public sealed record CreatedBackup(StoredBackup Backup, long UploadedBytes, IReadOnlyList<string> RepairedFiles, string? Loss);

/// <param name="KeptBackupWarnings">One message for each old backup that was kept because newer ones are damaged.</param>
public sealed record BackupPruneResult(int DeletedBackupCount, long FreedBytes, IReadOnlyList<string> KeptBackupWarnings);

/// <summary>
/// Creates, lists, verifies, restores and prunes the incremental backups in a directory or an S3 bucket. Several processes can use the same
/// location, but all backups in it must come from the same site.
/// </summary>
/// <remarks>
/// A backup is written in three steps. First, it uploads new table files as <c>files/HASH-ID</c>, where ID is the backup's id. Later
/// backups can share these files. Second, it writes its manifest to <c>pending/</c>. That copy serves only to protect the files from
/// pruning. Finally, it writes the manifest as <c>backups/ID-HASH.json</c>. Only then is the backup listed, so an interrupted backup never
/// appears.
/// </remarks>
public sealed partial class BackupRepository(IBackupStorage storage, TimeProvider time)
{
    private const int MaxRecentManifests = 10;
    private const string ManifestsFolder = "backups";
    private const string PendingManifestsFolder = "pending";
    internal const string FilesFolder = "files";
    private const string IdFormat = "yyyyMMdd'T'HHmmss.fff'Z'";

    /// <summary>
    /// The time limit for creating a backup. A new backup can also reuse files that an interrupted backup uploaded up to this long ago. A
    /// file that no manifest references can thus be in use until it is twice this old, so pruning keeps it until then.
    /// </summary>
    private static readonly TimeSpan MaxBackupDuration = TimeSpan.FromHours(12);

    /// <summary>Backs up tables, each at a single revision. Uploads only the files that are not already stored.</summary>
    /// <param name="tables">The names of the tables to back up, or empty for all tables.</param>
    /// <exception cref="IOException">The site cannot be read, or the storage cannot be written.</exception>
    /// <exception cref="BackupException">A table does not exist, or a file was corrupted in transit.</exception>
    public async Task<CreatedBackup> CreateAsync(
        IBackupSource source, IReadOnlyList<string> tables, IProgress<BackupProgress> progress, CancellationToken token)
    {
        while (true)
        {
            DateTimeOffset createdAt = time.GetUtcNow();
            long startedAt = time.GetTimestamp();
            string id = FormatId(createdAt);
            (string[] past, string[] future) = await ListPastAndFutureManifestsAsync(createdAt, token);
            string[] recentManifests = [.. past.TakeLast(MaxRecentManifests), .. future];
            UploadState upload = new(id, progress);
            await FindReusableFilesAsync(upload, recentManifests, createdAt, token);
            BackupManifest manifest = upload.RecentManifests.Aggregate(
                await CopyTablesAsync(source, tables, createdAt, upload, token),
                static (current, previous) => current.InheritAsOf(previous).OrderAfter(previous));
            byte[] json = manifest.Encode();
            string manifestName = GetManifestName(id, json);
            await storage.WriteAsync($"{PendingManifestsFolder}/{manifestName}", stream => stream.WriteAsync(json, token).AsTask(), token);
            // From here on, the pending manifest protects this backup's files from pruning. But some might already have been pruned if this
            // backup took too long, or if a backup whose files it reuses was deleted.
            bool hasTimedOut = time.GetElapsedTime(startedAt) > MaxBackupDuration;
            bool isSafeFromPruning = !hasTimedOut && !recentManifests.Except(await ListManifestsAsync(token)).Any();
            bool hasAllFiles = isSafeFromPruning && await HasAllFilesAsync(new StoredBackup(id, manifest), token);
            if (hasAllFiles)
                await storage.WriteAsync($"{ManifestsFolder}/{manifestName}", stream => stream.WriteAsync(json, token).AsTask(), token);
            await storage.DeleteAsync($"{PendingManifestsFolder}/{manifestName}", token);
            if (hasAllFiles)
            {
                StoredBackup created = new(id, manifest);
                string? loss = await FindLossAsync(created, manifestName, past.FirstOrDefault(), upload, token);
                return new CreatedBackup(created, upload.UploadedBytes, upload.RepairedFiles, loss);
            }

            if (isSafeFromPruning)
                throw new BackupException("the backup's files were deleted while it ran; check the storage's clock, and start it again");
            if (hasTimedOut)
                throw new BackupException(
                    $"the backup was abandoned because it took more than {MaxBackupDuration.TotalHours} hours; start it again: "
                        + "files that were already uploaded are reused");
        }
    }

    public async Task<BackupList> ListAsync(CancellationToken token)
    {
        List<StoredBackup> backups = [];
        List<UnreadableBackup> unreadable = [];
        foreach (string name in await ListManifestsAsync(token))
        {
            try
            {
                if (await LoadAsync(ManifestsFolder, name, token) is { } backup)
                    backups.Add(backup);
            }
            catch (BackupException e)
            {
                unreadable.Add(new UnreadableBackup(ManifestNameRegex().Match(name).Groups[1].Value, e.Message));
            }
        }

        return new BackupList(backups, unreadable);
    }

    /// <summary>
    /// Returns the scheduled backup that was made last, and the one with the newest data since an epoch. Each is null if there is none.
    /// Ignores unreadable backups, and those dated after a backup that was made later.
    /// </summary>
    /// <param name="historyId">The id of this node's deployment. The last backup must carry the same id.</param>
    /// <param name="optionalTables">Ignores the backups that have left out any table but these.</param>
    /// <exception cref="BackupException">The last backup belongs to another deployment.</exception>
    public async Task<(StoredBackup? Last, StoredBackup? Newest)> FindLatestScheduledAsync(
        Guid historyId, ulong epoch, IReadOnlyList<string> optionalTables, CancellationToken token)
    {
        (string[] past, string[] future) = await ListPastAndFutureManifestsAsync(time.GetUtcNow(), token);
        StoredBackup? last = null;
        StoredBackup? newest = null;
        foreach ((int index, string name) in past.Concat(future).Reverse().Index())
        {
            // A backup's data is never newer than its id, so older ids cannot have newer data. A few more are read to notice wrong dates.
            if (index >= future.Length + MaxRecentManifests && newest is not null
                && string.CompareOrdinal(name, FormatId(newest.Manifest.AsOf)) < 0)
                break;
            if (await TryLoadAsync(name, token) is not { Manifest.Node: not null } backup
                || backup.Manifest.MissingTables.Except(optionalTables).Any())
                continue;
            if (last is null || last.Manifest.LogicalTime < backup.Manifest.LogicalTime)
                last = backup;
            if (backup.Manifest.Epoch >= epoch
                && (newest is null || newest.Manifest.LogicalTime < backup.Manifest.LogicalTime
                    || newest.Manifest.AsOf < backup.Manifest.AsOf))
                newest = backup;
        }

        if (last is { Manifest.Tables: [var table, ..] })
            ThrowIfOtherDeployment(table.HistoryId, historyId.ToString("N"));
        return (last, newest);
    }

    /// <exception cref="BackupException">There is no such backup, or it is damaged.</exception>
    public async Task<StoredBackup> FindAsync(string id, CancellationToken token)
    {
        string? name = (await ListManifestsAsync(token)).FirstOrDefault(name => name.StartsWith(id + "-", StringComparison.Ordinal));
        if (name is null)
            throw NotFoundError();
        return await LoadAsync(ManifestsFolder, name, token) ?? throw NotFoundError();

        BackupException NotFoundError() => new($"there is no backup {id}; `regatta backup list` shows the backups");
    }

    /// <summary>Checks a backup as a restore would. Needs room for its largest table in the temporary directory.</summary>
    /// <returns>One message for each missing or damaged file. Empty if the backup is intact.</returns>
    public async Task<IReadOnlyList<string>> VerifyAsync(StoredBackup backup, IProgress<BackupProgress> progress, CancellationToken token)
    {
        List<string> problems = [];
        long doneBytes = 0;
        foreach (BackedUpTable table in backup.Manifest.Tables)
        {
            problems.AddRange(await new BackupVerifier(storage).VerifyAsync(
                table, bytes => progress.Report(new BackupProgress(table.Name, doneBytes += bytes, backup.Manifest.Bytes)), token));
        }

        return problems;
    }

    /// <summary>Checks the tables' files against their hashes, as a restore does. Returns the first problem, or null.</summary>
    public async Task<string?> FindDamagedFileAsync(IEnumerable<BackedUpTable> tables, CancellationToken token)
    {
        BackupVerifier verifier = new(storage);
        foreach (BackedUpTable table in tables)
        {
            foreach (BackedUpFile file in table.Files)
            {
                if (await verifier.FindDamageAsync(table, file, token) is { } problem)
                    return problem;
            }
        }

        return null;
    }

    /// <exception cref="BackupException">A file is missing or damaged; nothing was changed.</exception>
    public async Task<RestoredTable> RestoreAsync(
        RestoreCall restore, BackedUpTable table, string name, bool replace, IProgress<BackupProgress> progress, CancellationToken token)
    {
        // Check the sizes first, to report missing and truncated files before reading any.
        Dictionary<string, long> sizes = (await storage.ListAsync(FilesFolder, token))
            .ToDictionary(static file => file.Name, static file => file.Bytes);
        if (table.Files.FirstOrDefault(file => sizes.GetValueOrDefault(file.Stored, -1) != file.Bytes) is { } badFile)
            throw VerifiedFileReader.FileError(table, badFile, sizes.ContainsKey(badFile.Stored) ? "damaged" : "missing");
        await using VerifiedFileReader files = new(storage, table);
        long doneBytes = 0;
        return await restore(
            new RestoreTable { Name = name, NameInBackup = table.Name, Replace = replace, Files = table.ToProto() },
            async (part, token) =>
            {
                ReadOnlyMemory<byte> bytes = await files.ReadAsync(part, token);
                progress.Report(new BackupProgress(table.Name, doneBytes += bytes.Length, table.Bytes));
                return bytes;
            },
            token);
    }

    internal static string GetFilePath(BackedUpFile file) => $"{FilesFolder}/{file.Stored}";

    internal static string GetManifestPath(string id, ReadOnlySpan<byte> json) => $"{ManifestsFolder}/{GetManifestName(id, json)}";

    internal static string FormatId(DateTimeOffset createdAt) => createdAt.UtcDateTime.ToString(IdFormat, CultureInfo.InvariantCulture);

    private static string GetManifestName(string id, ReadOnlySpan<byte> json) => $"{id}-{ComputeHash(json)}.json";

    private static string ComputeHash(ReadOnlySpan<byte> bytes) => Convert.ToHexStringLower(XxHash128.Hash(bytes));

    /// <summary>Lists the file names of all backup manifests, oldest first. Ignores other files in the folder.</summary>
    private async Task<IReadOnlyList<string>> ListManifestsAsync(CancellationToken token) =>
        [.. (await storage.ListAsync(ManifestsFolder, token)).Select(static file => file.Name)
            .Where(static name => ManifestNameRegex().IsMatch(name))];

    /// <summary>Lists the manifests dated up to a time, and the last few that a wrong clock has dated after it.</summary>
    private async Task<(string[] Past, string[] Future)> ListPastAndFutureManifestsAsync(DateTimeOffset now, CancellationToken token)
    {
        string nextId = FormatId(now.AddMilliseconds(1));
        ILookup<bool, string> isPast = (await ListManifestsAsync(token)).ToLookup(name => string.CompareOrdinal(name, nextId) < 0);
        return ([.. isPast[true]], [.. isPast[false].TakeLast(MaxRecentManifests)]);
    }

    private async Task<StoredBackup?> TryLoadAsync(string name, CancellationToken token)
    {
        try
        {
            return await LoadAsync(ManifestsFolder, name, token);
        }
        catch (BackupException)
        {
            return null;
        }
    }

    /// <summary>
    /// A file is reusable if one of the given manifests references it, or if it was uploaded recently, for example by an interrupted
    /// backup.
    /// </summary>
    private async Task FindReusableFilesAsync(
        UploadState upload, IReadOnlyList<string> manifests, DateTimeOffset now, CancellationToken token)
    {
        foreach (var expired in _verifiedAtByFile.Where(entry => time.GetElapsedTime(entry.Value) > VerificationTtl))
            _verifiedAtByFile.TryRemove(expired);
        foreach (StoredFile file in await storage.ListAsync(FilesFolder, token))
        {
            upload.ExistingFiles.Add(file.Name, file);
            // A reusable file's name ends with a backup id, which is a timestamp ending in "Z". A suffix after the id means that the file
            // was encrypted with a key that this backup does not use.
            if (now - file.WrittenAt < MaxBackupDuration && file.Name.EndsWith('Z'))
                upload.StoredNamesByContentHash[file.Name[..Math.Max(0, file.Name.IndexOf('-'))]] = file.Name;
        }

        BackupException? keyMismatch = null;
        foreach (string name in manifests)
        {
            try
            {
                if (await LoadAsync(ManifestsFolder, name, token) is not { Manifest: var manifest })
                    continue;
                upload.RecentManifests.Add(manifest);
                foreach (BackedUpTable table in manifest.Tables)
                {
                    upload.ExistingBackupsHistoryId = table.HistoryId;
                    foreach (BackedUpFile file in table.Files)
                        upload.StoredNamesByContentHash[file.Hash] = file.Stored;
                }
            }
            catch (BackupException e)
            {
                if (e.IsVersionMismatch)
                    throw new BackupException(
                        "cannot add a backup to this location, because it holds backups in the format of another Regatta version; "
                        + $"use another location for new backups. Details: {e.Message}", e);
                // The new backup can proceed without this unreadable manifest. If the cause is a wrong encryption key, save the error for
                // the check after the loop.
                keyMismatch = e.IsKeyMismatch ? e : keyMismatch;
            }
        }

        // Report a wrong key only if no manifest could be read. A readable manifest proves that the key is right, so the others are treated
        // as damaged.
        if (keyMismatch is not null && upload.RecentManifests.Count == 0)
            throw new BackupException(
                $"cannot add a backup to this location: {keyMismatch.Message}. Backups in one location must all use the same "
                + "encryption key, or all be unencrypted. Correct the encryption key setting, or use another location", keyMismatch);
    }

    /// <returns>The backup, or null if the manifest no longer exists in that folder.</returns>
    /// <exception cref="BackupException">The manifest is damaged, or uses a different encryption key or format version.</exception>
    private async Task<StoredBackup?> LoadAsync(string folder, string name, CancellationToken token)
    {
        string path = $"{folder}/{name}";
        using MemoryStream json = new();
        try
        {
            await using Stream stream = await storage.ReadAsync(path, token);
            await stream.CopyToAsync(json, token);
        }
        catch (FileNotFoundException)
        {
            return null;
        }

        ReadOnlySpan<byte> bytes = json.GetBuffer().AsSpan(0, (int)json.Length);
        if (bytes.StartsWith(EncryptedFile.Magic))
            throw BackupException.KeyMismatch($"{path} is encrypted, and no key file was given");
        Match parts = ManifestNameRegex().Match(name);
        if (parts.Groups[2].Value != ComputeHash(bytes))
            throw new BackupException($"{path} is damaged: its content does not match the hash in its name");
        return new StoredBackup(parts.Groups[1].Value, BackupManifest.Decode(path, bytes));
    }

    [GeneratedRegex(@"^(\d{8}T\d{6}\.\d{3}Z)-([0-9a-f]{32})\.json$")]
    private static partial Regex ManifestNameRegex();
}
