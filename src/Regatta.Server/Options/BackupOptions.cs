namespace Regatta.Server.Options;

/// <summary>The options for scheduled backups: where, how often, and how many to keep. Immutable.</summary>
public sealed record BackupOptions
{
    /// <summary>A directory or <c>s3://BUCKET/PREFIX</c>. Empty: no backups.</summary>
    public string Storage { get; init; } = "";

    /// <summary>The file with the key that encrypts and authenticates backups. If empty, backups are not encrypted.</summary>
    public string EncryptionKeyFile { get; init; } = "";

    public TimeSpan Interval { get; init; } = TimeSpan.FromHours(1);

    /// <summary>Number of backups to keep. 0: all.</summary>
    public long Keep { get; init; } = 168;
}
