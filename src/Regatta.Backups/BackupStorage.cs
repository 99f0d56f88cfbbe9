namespace Regatta.Backups;

/// <summary>Opens the backup storage at a location: a directory or <c>s3://BUCKET/PREFIX</c>.</summary>
public static class BackupStorage
{
    private const string Scheme = "s3://";

    /// <param name="place">A directory, or <c>s3://BUCKET/PREFIX</c>.</param>
    /// <exception cref="BackupException">It is neither.</exception>
    public static IBackupStorage Open(string place, TimeProvider time) =>
        Problem(place) is { } problem ? throw new BackupException(problem)
        : !place.StartsWith(Scheme, StringComparison.Ordinal) ? new DirectoryStorage(place, time)
        : place[Scheme.Length..].Split('/', 2) is [var bucket, var prefix] ? new S3Storage(bucket, prefix.Trim('/'))
        : new S3Storage(place[Scheme.Length..], "");

    /// <summary>What is wrong with a name for <see cref="Open"/>; null: nothing.</summary>
    public static string? Problem(string place) =>
        place.Length == 0 || place.StartsWith("s3:///", StringComparison.Ordinal) || place == Scheme
            || (place.Contains("://", StringComparison.Ordinal) && !place.StartsWith(Scheme, StringComparison.Ordinal))
            ? $"must be a directory or s3://BUCKET/PREFIX, not \"{place}\""
            : null;
}
