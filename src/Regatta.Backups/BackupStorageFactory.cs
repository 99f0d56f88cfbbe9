namespace Regatta.Backups;

public static class BackupStorageFactory
{
    private const string S3Scheme = "s3://";

    /// <param name="location">A directory, or <c>s3://BUCKET/PREFIX</c>.</param>
    /// <param name="keyFile">
    /// The file with the key that encrypts and authenticates the backups. If the path is empty, backups are not encrypted.
    /// </param>
    /// <exception cref="BackupException">The location is not a directory path or an S3 URL, or the key cannot be read.</exception>
    public static IBackupStorage Open(string location, string keyFile, TimeProvider time)
    {
        BackupEncryptionKey? key = keyFile.Length > 0 ? BackupEncryptionKey.Read(keyFile) : null;
        return key is null ? OpenUnencrypted(location, time) : new EncryptedBackupStorage(OpenUnencrypted(location, time), key);
    }

    public static string? ValidateLocation(string location)
    {
        // The location appears in messages, so it must not have a secret. A secret key can contain a slash.
        if (location.Split("://", 2) is [_, var rest] && rest.Contains('@', StringComparison.Ordinal)
            && rest.Split('/')[0].AsSpan().ContainsAny(':', '@'))
            return "cannot have a user name or password; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY instead";
        bool lacksBucket = location == S3Scheme || location.StartsWith("s3:///", StringComparison.Ordinal);
        // With a slash missing, s3:/bucket would be a local directory.
        bool isUrl = location.Contains("://", StringComparison.Ordinal) || location.StartsWith("s3:", StringComparison.OrdinalIgnoreCase);
        bool hasOtherScheme = isUrl && !location.StartsWith(S3Scheme, StringComparison.Ordinal);
        if (location.Length == 0 || lacksBucket || hasOtherScheme)
            return $"must be a directory or s3://BUCKET/PREFIX, not \"{location}\"";
        // The HTTP client resolves such parts, so s3://a/../b would write to the bucket b.
        bool hasDotSegment = location.Split('/').Any(static part => part is "." or "..");
        if (location.StartsWith(S3Scheme, StringComparison.Ordinal) && hasDotSegment)
            return $"must name its bucket and prefix without \".\" or \"..\", not \"{location}\"";
        return null;
    }

    private static IBackupStorage OpenUnencrypted(string location, TimeProvider time)
    {
        if (ValidateLocation(location) is { } problem)
            throw new BackupException(problem);
        if (!location.StartsWith(S3Scheme, StringComparison.Ordinal))
            return new DirectoryBackupStorage(location, time);
        if (location[S3Scheme.Length..].Split('/', 2) is [var bucket, var prefix])
            return new S3BackupStorage(bucket, prefix.Trim('/'), S3Environment.CreateClient, time);
        return new S3BackupStorage(location[S3Scheme.Length..], "", S3Environment.CreateClient, time);
    }
}
