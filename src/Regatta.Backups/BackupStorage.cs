namespace Regatta.Backups;

/// <summary>Opens the backup storage at a location: a directory or <c>s3://BUCKET/PREFIX</c>.</summary>
public static class BackupStorage
{
    private const string Scheme = "s3://";

    /// <summary>Opens the directory or S3 location in which backups are stored.</summary>
    /// <param name="place">A directory, or <c>s3://BUCKET/PREFIX</c>.</param>
    /// <param name="keyFile">
    /// The file with the key that encrypts and authenticates the backups. If the path is empty, backups are not encrypted.
    /// </param>
    /// <exception cref="BackupException">The location is not a directory path or an S3 URL, or the key cannot be read.</exception>
    public static IBackupStorage Open(string place, string keyFile, TimeProvider time)
    {
        BackupKey? key = keyFile.Length > 0 ? BackupKey.Read(keyFile) : null;
        return key is null ? OpenPlain(place, time) : new EncryptedStorage(OpenPlain(place, time), key);
    }

    /// <summary>Validates a backup location for <see cref="Open"/>. Returns an error message, or null if it is valid.</summary>
    public static string? Problem(string place) =>
        place.Length == 0 || place.StartsWith("s3:///", StringComparison.Ordinal) || place == Scheme
            || (place.Contains("://", StringComparison.Ordinal) && !place.StartsWith(Scheme, StringComparison.Ordinal))
            ? $"must be a directory or s3://BUCKET/PREFIX, not \"{place}\""
            : null;

    private static IBackupStorage OpenPlain(string place, TimeProvider time) =>
        Problem(place) is { } problem ? throw new BackupException(problem)
        : !place.StartsWith(Scheme, StringComparison.Ordinal) ? new DirectoryStorage(place, time)
        : place[Scheme.Length..].Split('/', 2) is [var bucket, var prefix] ? new S3Storage(bucket, prefix.Trim('/'))
        : new S3Storage(place[Scheme.Length..], "");
}
