using System.Globalization;
using System.IO.Hashing;
using System.Text.RegularExpressions;
using Regatta.Protocol.V1Ext;

namespace Regatta.Backups;

/// <summary>A completed backup in the storage: its id and its manifest.</summary>
/// <param name="Id">The backup's start time in UTC, as text; it identifies the backup.</param>
public sealed record StoredBackup(string Id, BackupManifest Manifest);

/// <summary>The result of creating a backup: the backup, and how many bytes were uploaded.</summary>
/// <param name="Sent">Bytes uploaded; files that the storage already had do not count.</param>
public sealed record CreatedBackup(StoredBackup Backup, long Sent);

/// <summary>The result of pruning: how many backups were deleted, and how many bytes that freed.</summary>
/// <param name="Backups">Number of backups.</param>
/// <param name="Bytes">Size of the deleted files.</param>
public sealed record DeletedBackups(int Backups, long Bytes);

/// <summary>
/// Creates, lists, verifies, restores and prunes the incremental backups in one storage (a directory or an S3 bucket). Several processes
/// may share a storage, but all its backups must be of the same site.
/// </summary>
/// <remarks>
/// <c>files/HASH-ID</c> are table files, which several backups may share; ID is the backup that uploaded the file.
/// <c>backups/ID-HASH.json</c> is a backup's manifest and is written last, so an interrupted backup does not count. Until then the manifest
/// is in <c>pending/</c>: pruning keeps its files, but other backups do not rely on it yet.
/// </remarks>
public sealed partial class BackupSet(IBackupStorage storage, TimeProvider time)
{
    private const int PartBytes = 1 << 20;
    private const int MostAttempts = 5;
    private const int ManifestsToSearch = 10;
    private const string Manifests = "backups";
    private const string Pending = "pending";
    private const string Files = "files";
    private const string IdFormat = "yyyyMMdd'T'HHmmss.fff'Z'";

    /// <summary>A new backup reuses unreferenced files younger than this; pruning deletes those older than twice this.</summary>
    private static readonly TimeSpan LongestBackup = TimeSpan.FromHours(12);

    private static readonly TimeSpan AbandonedAfter = TimeSpan.FromDays(7);
    private static readonly TimeSpan Pause = TimeSpan.FromSeconds(1);

    /// <summary>Backs up tables, each at one revision, and sends only files that the storage does not have.</summary>
    /// <param name="tables">Empty: all.</param>
    /// <exception cref="IOException">The site cannot be read, or the storage cannot be written.</exception>
    /// <exception cref="BackupException">There is no such table, or a file was damaged on the way.</exception>
    public async Task<CreatedBackup> CreateAsync(
        ITableSource source, IReadOnlyList<string> tables, IProgress<BackupProgress> progress, CancellationToken token)
    {
        while (true)
        {
            DateTimeOffset created = time.GetUtcNow();
            string id = IdOf(created);
            string[] earlier = [.. (await NamesAsync(token)).TakeLast(ManifestsToSearch)];
            Sending sending = new(id, progress);
            await FindFilesAsync(sending, earlier, created, token);
            List<BackedUpTable> copied = [];
            foreach (string name in tables.Count > 0 ? tables : await source.ListAsync(token))
            {
                if (await CopyAsync(source, name, sending, token) is { } table)
                    copied.Add(table);
                else if (tables.Count > 0)
                    throw new BackupException($"there is no table {name}");
            }

            BackupManifest manifest = new(BackupManifest.CurrentFormat, created, source.Node, [.. copied]);
            byte[] json = manifest.Encode();
            string manifestName = NameOf(id, json);
            await storage.WriteAsync($"{Pending}/{manifestName}", stream => stream.WriteAsync(json, token).AsTask(), token);
            // From now on pruning sees this backup and keeps its files. An earlier prune may have deleted some of them.
            bool isLate = time.GetUtcNow() - created > LongestBackup;
            bool isSure = !isLate && !earlier.Except(await NamesAsync(token)).Any();
            if (isSure)
                await storage.WriteAsync($"{Manifests}/{manifestName}", stream => stream.WriteAsync(json, token).AsTask(), token);
            await storage.DeleteAsync($"{Pending}/{manifestName}", token);
            if (isSure)
                return new CreatedBackup(new StoredBackup(id, manifest), sending.Bytes);
            if (isLate)
                throw new BackupException(
                    $"the backup took more than {LongestBackup.TotalHours} hours; start it again: most of its files are there now");
        }
    }

    /// <summary>All backups, oldest first.</summary>
    /// <param name="problems">Gets what is wrong with those that cannot be read.</param>
    public async Task<IReadOnlyList<StoredBackup>> ListAsync(ICollection<string> problems, CancellationToken token)
    {
        List<StoredBackup> found = [];
        foreach (string name in await NamesAsync(token))
        {
            try
            {
                if (await LoadAsync(Manifests, name, token) is { } backup)
                    found.Add(backup);
            }
            catch (BackupException e)
            {
                problems.Add(e.Message);
            }
        }

        return found;
    }

    /// <summary>The newest backup that is not damaged and that a node has made by itself; null if there is none.</summary>
    /// <param name="history">History id of the node's site.</param>
    /// <exception cref="BackupException">It is of another site.</exception>
    public async Task<StoredBackup?> NewestOfNodesAsync(Guid history, CancellationToken token)
    {
        foreach (string name in Past(await NamesAsync(token)).Reverse())
        {
            StoredBackup? found;
            try
            {
                found = await LoadAsync(Manifests, name, token);
            }
            catch (BackupException)
            {
                // Damaged: it is as if it was never made.
                continue;
            }

            if (found?.Manifest.Node is null)
                continue;
            if (found.Manifest.Tables is [{ HistoryId: var other }, ..])
                ThrowIfOther(other, history.ToString("N"));
            return found;
        }

        return null;
    }

    /// <param name="id">Empty: the newest.</param>
    /// <exception cref="BackupException">There is none, or it is damaged.</exception>
    public async Task<StoredBackup> FindAsync(string id, CancellationToken token)
    {
        IReadOnlyList<string> names = await NamesAsync(token);
        string? name = id.Length == 0
            ? Past(names).LastOrDefault()
            : names.FirstOrDefault(name => name.StartsWith(id + "-", StringComparison.Ordinal));
        StoredBackup? found = name is null ? null : await LoadAsync(Manifests, name, token);
        return found ?? throw new BackupException(id.Length == 0 ? "there are no backups" : $"there is no backup {id}");
    }

    /// <summary>Reads all files of a backup.</summary>
    /// <returns>What is wrong with them; empty: nothing.</returns>
    public async Task<IReadOnlyList<string>> VerifyAsync(StoredBackup backup, IProgress<BackupProgress> progress, CancellationToken token)
    {
        List<string> problems = [];
        long done = 0;
        foreach (BackedUpTable table in backup.Manifest.Tables)
        {
            foreach (BackedUpFile file in table.Files)
            {
                try
                {
                    await using Stream stream = await VerifiedFileReader.OpenAsync(storage, table, file, token);
                }
                catch (BackupException e)
                {
                    problems.Add(e.Message);
                }

                progress.Report(new BackupProgress(table.Name, done += file.Bytes, backup.Manifest.Bytes));
            }
        }

        return problems;
    }

    /// <summary>Creates a table from a backup.</summary>
    /// <param name="name">The new table's.</param>
    /// <param name="replaces">Whether an existing table of that name may be replaced.</param>
    /// <exception cref="BackupException">A file is missing or damaged; nothing was changed.</exception>
    public async Task<RestoredTable> RestoreAsync(
        RestoreCall restore, BackedUpTable table, string name, bool replaces, IProgress<BackupProgress> progress, CancellationToken token)
    {
        // What can be seen without reading the files is said at once.
        Dictionary<string, long> sizes = (await storage.ListAsync(Files, token))
            .ToDictionary(static file => file.Name, static file => file.Bytes);
        if (table.Files.FirstOrDefault(file => sizes.GetValueOrDefault(file.Stored, -1) != file.Bytes) is { } wrong)
            throw VerifiedFileReader.Problem(table, wrong, sizes.ContainsKey(wrong.Stored) ? "damaged" : "missing");
        await using VerifiedFileReader files = new(storage, table);
        long done = 0;
        return await restore(
            new RestoreTable { Name = name, Replace = replaces, Files = table.Message() },
            async (part, token) =>
            {
                ReadOnlyMemory<byte> bytes = await files.ReadAsync(part, token);
                progress.Report(new BackupProgress(table.Name, done += bytes.Length, table.Bytes));
                return bytes;
            },
            token);
    }

    /// <summary>Deletes all backups but the newest, and then the files that none of these has.</summary>
    /// <param name="onlyOfNodes">Leaves alone, and does not count, what commands have made.</param>
    /// <exception cref="BackupException">One is damaged, so its files are unknown. Nothing was deleted.</exception>
    public async Task<DeletedBackups> DeleteAsync(int keep, bool onlyOfNodes, CancellationToken token)
    {
        DateTimeOffset now = time.GetUtcNow();
        StoredBackup[] old = [.. (await ListSoundAsync(token)).Where(backup => !onlyOfNodes || backup.Manifest.Node is not null)
            .SkipLast(keep)];
        foreach (StoredBackup backup in old)
        {
            foreach (string name in (await NamesAsync(token)).Where(name => name.StartsWith(backup.Id + "-", StringComparison.Ordinal)))
                await storage.DeleteAsync($"{Manifests}/{name}", token);
        }

        HashSet<string> needed = await NeededAsync(token);
        long bytes = 0;
        foreach (StoredFile file in await storage.ListAsync(Files, token))
        {
            if (needed.Contains(file.Name) || now - file.Written < 2 * LongestBackup)
                continue;
            await storage.DeleteAsync($"{Files}/{file.Name}", token);
            bytes += file.Bytes;
        }

        return new DeletedBackups(old.Length, bytes);
    }

    internal static string PathOf(BackedUpFile file) => $"{Files}/{file.Stored}";

    /// <summary>The place of a manifest.</summary>
    internal static string PathOf(string id, ReadOnlySpan<byte> json) => $"{Manifests}/{NameOf(id, json)}";

    internal static string IdOf(DateTimeOffset created) => created.UtcDateTime.ToString(IdFormat, CultureInfo.InvariantCulture);

    private static string NameOf(string id, ReadOnlySpan<byte> json) => $"{id}-{HashOf(json)}.json";

    private static string HashOf(ReadOnlySpan<byte> bytes) => Convert.ToHexStringLower(XxHash128.Hash(bytes));

    /// <summary>File names of all backups, oldest first. Anything else in the folder is left alone.</summary>
    private async Task<IReadOnlyList<string>> NamesAsync(CancellationToken token) =>
        [.. (await storage.ListAsync(Manifests, token)).Select(static file => file.Name)
            .Where(static name => ManifestName().IsMatch(name))];

    /// <summary>Without those of a clock that was wrong: they would stay the newest for a long time.</summary>
    private IEnumerable<string> Past(IEnumerable<string> names)
    {
        string tomorrow = IdOf(time.GetUtcNow() + TimeSpan.FromDays(1));
        return names.TakeWhile(name => string.CompareOrdinal(name, tomorrow) < 0);
    }

    /// <summary>The files of all backups, also of those that are being made.</summary>
    private async Task<HashSet<string>> NeededAsync(CancellationToken token)
    {
        while (true)
        {
            IReadOnlyList<string> before = await NamesAsync(token);
            // In this order: a backup that ceases to be pending is among the others before.
            IEnumerable<StoredBackup> found = [.. await ListPendingAsync(token), .. await ListSoundAsync(token)];
            // If another process deleted a backup meanwhile, a pending backup that began after our listing may need its files.
            if (!before.Except(await NamesAsync(token)).Any())
                return [.. found.SelectMany(static backup => backup.Manifest.Tables).SelectMany(static table => table.Files)
                    .Select(static file => file.Stored)];
        }
    }

    private async Task<IReadOnlyList<StoredBackup>> ListPendingAsync(CancellationToken token)
    {
        List<StoredBackup> found = [];
        foreach (StoredFile file in await storage.ListAsync(Pending, token))
        {
            if (time.GetUtcNow() - file.Written > AbandonedAfter)
            {
                // Its process was killed.
                await storage.DeleteAsync($"{Pending}/{file.Name}", token);
                continue;
            }

            if (await LoadAsync(Pending, file.Name, token) is { } backup)
                found.Add(backup);
        }

        return found;
    }

    private async Task<IReadOnlyList<StoredBackup>> ListSoundAsync(CancellationToken token)
    {
        List<string> problems = [];
        IReadOnlyList<StoredBackup> found = await ListAsync(problems, token);
        return problems.Count == 0
            ? found
            : throw new BackupException($"{problems[0]}; nobody knows which files it needs, so delete it first");
    }

    /// <summary>Finds the files that a new backup may reuse: those of other backups, and of a recently interrupted one.</summary>
    private async Task FindFilesAsync(Sending sending, IReadOnlyList<string> manifests, DateTimeOffset now, CancellationToken token)
    {
        foreach (StoredFile file in await storage.ListAsync(Files, token))
        {
            sending.Present.Add(file.Name, file.Bytes);
            if (now - file.Written < LongestBackup)
                sending.Names[file.Name[..Math.Max(0, file.Name.IndexOf('-'))]] = file.Name;
        }

        foreach (string name in manifests)
        {
            try
            {
                foreach (BackedUpTable table in (await LoadAsync(Manifests, name, token))?.Manifest.Tables ?? [])
                {
                    sending.HistoryId = table.HistoryId;
                    foreach (BackedUpFile file in table.Files)
                        sending.Names[file.Hash] = file.Stored;
                }
            }
            catch (BackupException)
            {
                // It is damaged. A new backup does not need it.
            }
        }
    }

    /// <returns>Null: it was deleted, or completed, after its name was listed.</returns>
    /// <exception cref="BackupException">It is damaged.</exception>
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
        Match parts = ManifestName().Match(name);
        return parts.Groups[2].Value == HashOf(bytes)
            ? new StoredBackup(parts.Groups[1].Value, BackupManifest.Decode(path, bytes))
            : throw new BackupException($"{path} is damaged: its content does not match its name");
    }

    [GeneratedRegex(@"^(\d{8}T\d{6}\.\d{3}Z)-([0-9a-f]{32})\.json$")]
    private static partial Regex ManifestName();

    /// <summary>Tries again after a failure, also at another node; what was sent is not sent again.</summary>
    private async Task<BackedUpTable?> CopyAsync(ITableSource source, string name, Sending sending, CancellationToken token)
    {
        for (int attempt = 1; ; attempt++)
        {
            try
            {
                await using ICopiedTable? copy = await source.CopyAsync(name, token);
                return copy is null ? null : await SendAsync(copy, name, sending, token);
            }
            catch (TryAgainException) when (attempt < MostAttempts)
            {
                await Task.Delay(Pause, time, token);
            }
        }
    }

    private async Task<BackedUpTable> SendAsync(ICopiedTable copy, string name, Sending sending, CancellationToken token)
    {
        BackedUpTable table = BackedUpTable.Of(name, copy.Files, file => sending.Names.GetValueOrDefault(file, $"{file}-{sending.Id}"));
        if (sending.HistoryId is { } known)
            ThrowIfOther(known, table.HistoryId);
        long done = 0;
        for (int index = 0; index < table.Files.Length; index++)
        {
            BackedUpFile file = table.Files[index];
            if (sending.Present.GetValueOrDefault(file.Stored, -1) != file.Bytes)
            {
                await storage.WriteAsync(PathOf(file), stream => SendAsync(copy, file, index, stream, token), token);
                sending.Present[file.Stored] = file.Bytes;
                sending.Bytes += file.Bytes;
            }

            sending.Progress.Report(new BackupProgress(name, done += file.Bytes, table.Bytes));
        }

        return table;
    }

    /// <summary>Refuses a second site: its backups would count as newer ones of the first site, and displace them.</summary>
    private static void ThrowIfOther(string known, string history)
    {
        if (known != history)
            throw new BackupException(
                $"these are the backups of another site, whose history is {known}: use another place for this one, which has {history}");
    }

    private static async Task SendAsync(ICopiedTable copy, BackedUpFile file, int index, Stream target, CancellationToken token)
    {
        XxHash128 hash = new();
        for (long offset = 0; offset < file.Bytes;)
        {
            uint count = (uint)Math.Min(PartBytes, file.Bytes - offset);
            ReadOnlyMemory<byte> part = await copy.ReadAsync(
                new FilePart { File = (uint)index, Offset = (ulong)offset, Count = count }, token);
            hash.Append(part.Span);
            await target.WriteAsync(part, token);
            offset += part.Length;
        }

        if (Convert.ToHexStringLower(hash.GetCurrentHash()) != file.Hash)
            throw new BackupException($"file {file.Name} was damaged on the way; start the backup again");
    }

    /// <summary>The state of a backup in progress: which files the storage already has, and how many bytes were uploaded.</summary>
    private sealed class Sending(string id, IProgress<BackupProgress> progress)
    {
        public string Id => id;

        /// <summary>File names by hash. A missing or truncated file is sent again, which also repairs older backups.</summary>
        public Dictionary<string, string> Names { get; } = [];

        /// <summary>Sizes of the files in the storage, by their name.</summary>
        public Dictionary<string, long> Present { get; } = [];

        public IProgress<BackupProgress> Progress => progress;

        public long Bytes { get; set; }

        /// <summary>Of the site whose backups are here; null: there are none.</summary>
        public string? HistoryId { get; set; }
    }
}
