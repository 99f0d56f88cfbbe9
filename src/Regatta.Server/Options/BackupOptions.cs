namespace Regatta.Server.Options;

/// <summary>The options for scheduled backups: where, how often, and how many to keep. Immutable.</summary>
public sealed record BackupOptions
{
    /// <summary>Where to store backups: a directory or <c>s3://BUCKET/PREFIX</c>. If empty, scheduled backups are disabled.</summary>
    public string Storage { get; init; } = "";

    /// <summary>The file with the key that encrypts and authenticates backups. If empty, backups are not encrypted.</summary>
    public string EncryptionKeyFile { get; init; } = "";

    public TimeSpan Interval { get; init; } = TimeSpan.FromHours(1);

    /// <summary>The number of backups to keep, or 0 to keep all of them.</summary>
    public long Keep { get; init; } = 168;
}
