using System.Globalization;

namespace Regatta.Backups;

// Backups share files, so a rule that deletes objects by age also takes files of recent backups.
public sealed partial class BackupRepository
{
    private const string LifecycleHint = "remove any lifecycle rule or job that deletes files there, and let Regatta prune old backups";

    private static readonly TimeSpan ExpiryNotice = TimeSpan.FromDays(30);

    /// <summary>Describes the files of earlier backups that the storage has lost, or those of a new one that it will soon delete.</summary>
    /// <param name="oldestManifest">The first manifest that was listed before the files. A deletion by age reaches its files first.</param>
    /// <returns>Null if all is well.</returns>
    private async Task<string?> FindLossAsync(
        StoredBackup created, string manifestName, string? oldestManifest, UploadState upload, CancellationToken token)
    {
        // Each manifest is read after the listing of the files, and pruning deletes manifests first. So pruning cannot look like a loss.
        StoredBackup? oldest = oldestManifest is null ? null : await TryLoadAsync(oldestManifest, token);
        IEnumerable<BackupManifest> earlier = oldest is null ? upload.RecentManifests : upload.RecentManifests.Append(oldest.Manifest);
        string? lostFile = earlier.SelectMany(GetStoredNames).FirstOrDefault(name => !upload.ExistingFiles.ContainsKey(name));
        if (lostFile is not null)
        {
            return $"backup {created.Id} is stored, but the storage has lost files of earlier backups, such as {FilesFolder}/{lostFile}; "
                + $"{LifecycleHint}. `regatta backup verify` shows whether a backup can still be restored";
        }

        if (await FindEarlyExpiryAsync(created.Manifest, manifestName, upload, token) is not { } expiry)
            return null;
        return string.Create(
            CultureInfo.InvariantCulture,
            $"backup {created.Id} is stored, but the storage will delete files that it shares with earlier backups on {expiry:yyyy-MM-dd}; "
                + $"{LifecycleHint}");
    }

    /// <summary>Returns the expiry of a backup's oldest file, if that is near and the backup would still be listed afterwards.</summary>
    private async Task<DateTimeOffset?> FindEarlyExpiryAsync(
        BackupManifest manifest, string manifestName, UploadState upload, CancellationToken token)
    {
        string? oldestFile =
            GetStoredNames(manifest).Where(upload.ExistingFiles.ContainsKey).MinBy(name => upload.ExistingFiles[name].WrittenAt);
        if (oldestFile is null)
            return null;
        DateTimeOffset? expiry = await storage.FindExpiryAsync($"{FilesFolder}/{oldestFile}", token);
        if (expiry is null || expiry > time.GetUtcNow() + ExpiryNotice)
            return null;
        DateTimeOffset? manifestExpiry = await storage.FindExpiryAsync($"{ManifestsFolder}/{manifestName}", token);
        return manifestExpiry <= expiry ? null : expiry;
    }
}
