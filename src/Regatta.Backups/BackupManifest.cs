using System.Collections.Immutable;
using System.Text.Json;
using System.Text.Json.Serialization;
using Google.Protobuf;
using Regatta.Core;
using Regatta.Protocol.V1Ext;

namespace Regatta.Backups;

/// <summary>Describes one backup: its tables, each at one revision, and the files that hold them. Stored as JSON.</summary>
/// <param name="Format">The <see cref="StorageVersion"/> of the manifest and its files.</param>
/// <param name="Node">Name of the node that made this backup automatically; null if a user requested the backup.</param>
public sealed record BackupManifest(int Format, DateTimeOffset Created, string? Node, ImmutableArray<BackedUpTable> Tables)
{
    /// <summary>
    /// How recent the backup's data is: it contains every write acknowledged up to this time. If the time is unknown, the value is
    /// 1970-01-01 (the Unix epoch).
    /// </summary>
    public required DateTimeOffset AsOf { get; init; }

    /// <summary>The site's access rules, tokens and quotas. Null unless the backup is complete.</summary>
    public BackedUpCatalogue? Catalogue { get; init; }

    /// <summary>
    /// Replaces <c>Catalogue</c> if damaged tables were left out. A backup with a <c>Catalogue</c> counts as complete, so
    /// pruning would take those tables for deleted, and delete their last copies.
    /// </summary>
    [JsonIgnore(Condition = JsonIgnoreCondition.WhenWritingNull)]
    public IncompleteSite? Incomplete { get; init; }

    /// <summary>The catalogue of a complete or incomplete backup. Null if the backup covers only selected tables.</summary>
    [JsonIgnore]
    public BackedUpCatalogue? AnyCatalogue => Catalogue ?? Incomplete?.Catalogue;

    [JsonIgnore]
    public IReadOnlyList<string> MissingTables => Incomplete?.MissingTables ?? [];

    /// <summary>
    /// Replaces <c>Created</c> in the order of backups. It is set only if an earlier backup has a later time, because a clock was wrong.
    /// </summary>
    [JsonIgnore(Condition = JsonIgnoreCondition.WhenWritingNull)]
    public DateTimeOffset? OrderedAt { get; init; }

    /// <summary>A hybrid logical clock that sorts the backups of one location in the order in which they were made.</summary>
    internal DateTimeOffset LogicalTime => OrderedAt ?? Created;

    /// <summary>An upper bound on how old the data was when the backup was made.</summary>
    internal TimeSpan Staleness => Created - AsOf;

    /// <summary>False if a table's staleness was unknown. <see cref="AsOf"/> is then no real time.</summary>
    [JsonIgnore]
    public bool HasDataTime => AsOf != DateTimeOffset.UnixEpoch;

    [JsonIgnore]
    public bool IsComplete => Catalogue is not null;

    /// <summary>
    /// The epoch that this backup belongs to. If its tables and catalogue were copied in different epochs, this is the lowest.
    /// </summary>
    [JsonIgnore]
    public ulong Epoch => Tables.Select(static table => (ulong?)table.Epoch).Append(AnyCatalogue?.Epoch).Min() ?? 0;

    /// <summary>The total size of this backup's files in bytes, including files shared with other backups.</summary>
    [JsonIgnore]
    public long Bytes => Tables.Sum(static table => table.Bytes);

    /// <summary>Sets <c>AsOf</c> to the creation time minus the staleness of the stalest table.</summary>
    /// <param name="catalogue">The site's access rules, tokens and quotas. Null if the backup covers only selected tables.</param>
    internal static BackupManifest Create(
        DateTimeOffset createdAt, string? node, ImmutableArray<BackedUpTable> tables, BackedUpCatalogue? catalogue)
    {
        ulong staleness = tables.Max(static table => table.StalenessMs) ?? 0;
        int version = tables.Max(static table => table.FormatVersion) ?? StorageVersion.Oldest;
        return new BackupManifest(version, createdAt, node, tables)
        {
            Catalogue = catalogue,
            AsOf = staleness < (ulong)createdAt.ToUnixTimeMilliseconds()
                ? createdAt - TimeSpan.FromMilliseconds((long)staleness)
                : DateTimeOffset.UnixEpoch,
        };
    }

    /// <summary>Raises <c>AsOf</c> to that of an earlier backup, provided that this backup contains every write of that one.</summary>
    /// <remarks>
    /// A newer backup can have an older <c>AsOf</c>, because that time is computed from an upper bound on the node's staleness. In the
    /// worst case, the node restarted while its site was cut off, and does not know its staleness at all.
    /// </remarks>
    internal BackupManifest InheritAsOf(BackupManifest earlier)
    {
        if (earlier.AsOf <= AsOf || earlier.AsOf > Created || !(AnyCatalogue?.Revision >= earlier.Catalogue?.Revision))
            return this;
        return earlier.HasWritesMissingFrom(this) ? this : this with { AsOf = earlier.AsOf };
    }

    internal BackupManifest OrderAfter(BackupManifest earlier) =>
        earlier.LogicalTime < LogicalTime ? this : this with { OrderedAt = earlier.LogicalTime.AddMilliseconds(1) };

    /// <summary>Whether this backup has newer data than one that was made after it. Times decide only if revisions cannot.</summary>
    internal bool HasNewerDataThan(BackupManifest later)
    {
        if (Epoch != later.Epoch)
            return Epoch > later.Epoch;
        return later.Staleness > TimeSpan.Zero && HasWritesMissingFrom(later) && (!later.HasWritesMissingFrom(this) || AsOf > later.AsOf);
    }

    private bool HasWritesMissingFrom(BackupManifest other)
    {
        ILookup<string, BackedUpTable> copies = other.Tables.ToLookup(static table => table.Name);
        return Catalogue?.Revision > other.Catalogue?.Revision || Tables.Any(table => copies[table.Name].Any(table.IsNewerThan));
    }

    internal byte[] Encode() => JsonSerializer.SerializeToUtf8Bytes(this, ManifestJson.Default.BackupManifest);

    /// <exception cref="BackupException">The manifest is damaged, or this build cannot read its version.</exception>
    internal static BackupManifest Decode(string name, ReadOnlySpan<byte> json)
    {
        try
        {
            // Read the format version on its own first, because the other fields depend on it.
            int version = JsonSerializer.Deserialize(json, ManifestJson.Default.ManifestVersion)?.Format ?? 0;
            if (StorageVersion.DescribeUnreadable(name, version) is { } mismatch)
                throw new BackupException($"{mismatch}: {StorageVersion.AdviseOnBackup(version)}") { IsVersionMismatch = true };
            return JsonSerializer.Deserialize(json, ManifestJson.Default.BackupManifest)!;
        }
        catch (JsonException e)
        {
            throw new BackupException($"the backup file {name} is damaged: it is not a valid manifest", e);
        }
    }
}

/// <summary>The damaged tables that a backup of all tables has left out, and that backup's catalogue.</summary>
public sealed record IncompleteSite(IReadOnlyList<string> MissingTables, BackedUpCatalogue Catalogue);

/// <summary>The site-wide data in a backup of all tables: the access rules, token hashes and quotas.</summary>
/// <param name="Revision">The catalogue's revision when the backup read the list of tables.</param>
/// <param name="Rules">The access rules. See <see cref="AccessCopy"/> for the format of rules and tokens.</param>
public sealed record BackedUpCatalogue(ulong Revision, ImmutableArray<string> Rules, IReadOnlyDictionary<string, string> Tokens)
{
    /// <summary>The site's epoch when the backup read the list of tables from the catalogue.</summary>
    public ulong Epoch { get; init; }

    /// <summary>The site's <see cref="QuotaList"/> as JSON, or null if the site had no quotas.</summary>
    [JsonIgnore(Condition = JsonIgnoreCondition.WhenWritingNull)]
    public string? Quotas { get; init; }

    /// <summary>See <see cref="AccessCopy.Invitations"/>. Null if there are none.</summary>
    [JsonIgnore(Condition = JsonIgnoreCondition.WhenWritingNull)]
    public IReadOnlyDictionary<string, string>? Invitations { get; init; }

    /// <summary>See <see cref="AccessCopy.Placements"/>. Null if there are none.</summary>
    [JsonIgnore(Condition = JsonIgnoreCondition.WhenWritingNull)]
    public IReadOnlyList<string>? Placements { get; init; }

    public AccessCopy ToAccessCopy() => new()
    {
        Rules = { Rules },
        Tokens = { Tokens.ToDictionary() },
        Invitations = { Invitations?.ToDictionary() ?? [] },
        Placements = { Placements ?? [] },
    };
}

/// <param name="HistoryId">
/// The random id of the deployment, chosen when its leader site was first created. Like the hashes, it is in hexadecimal.
/// </param>
/// <param name="Incarnation">Distinguishes tables with the same name. It changes when a table is deleted and recreated.</param>
/// <param name="LogIndex">The Raft log index at which the source site took the table's snapshot.</param>
public sealed record BackedUpTable(
    string Name, string HistoryId, ulong Incarnation, ulong Revision, string ChainHash, ulong LogIndex, ulong LogTerm,
    ImmutableArray<BackedUpFile> Files)
{
    /// <summary>The value of <c>StalenessMs</c> when no upper bound is known, so the table's data could be arbitrarily old.</summary>
    public const ulong UnknownStaleness = ulong.MaxValue;

    /// <summary>
    /// An upper bound on the table's staleness when it was copied. Null means that it was not measured, and is treated as 0.
    /// </summary>
    public ulong? StalenessMs { get; init; }

    public ulong Epoch { get; init; }

    /// <summary>
    /// The revision up to which the table's history had been purged before this backup was taken, or 0 if no purge is known.
    /// </summary>
    [JsonIgnore(Condition = JsonIgnoreCondition.WhenWritingDefault)]
    public ulong PurgedThrough { get; init; }

    /// <summary>Whether the table's site is known to have had no access rules.</summary>
    [JsonIgnore(Condition = JsonIgnoreCondition.WhenWritingDefault)]
    public bool WasOpen { get; init; }

    /// <summary>Whether the node had checked every block. Only then do matching hashes prove that the files are intact.</summary>
    [JsonIgnore(Condition = JsonIgnoreCondition.WhenWritingDefault)]
    public bool IsChecked { get; init; }

    /// <summary>See <see cref="TableFiles.RestoredFrom"/>. In hexadecimal, and null if there are none.</summary>
    [JsonIgnore(Condition = JsonIgnoreCondition.WhenWritingNull)]
    public IReadOnlyList<string>? RestoredFrom { get; init; }

    /// <summary>The storage version of the files, or null for <see cref="StorageVersion.Oldest"/>.</summary>
    [JsonIgnore(Condition = JsonIgnoreCondition.WhenWritingNull)]
    public int? FormatVersion { get; init; }

    [JsonIgnore]
    public long Bytes => Files.Sum(static file => file.Bytes);

    /// <summary>The sort key that orders the backups of one table from oldest to newest.</summary>
    internal (ulong Epoch, ulong Incarnation, ulong Revision) Position => (Epoch, Incarnation, Revision);

    public bool IsNewerThan(BackedUpTable other) => Position.CompareTo(other.Position) > 0;

    /// <param name="getStoredName">Maps a file's content hash to its name in the backup storage.</param>
    internal static BackedUpTable Create(string name, TableFiles files, Func<string, string> getStoredName) => new(
        name, ToHex(files.HistoryId), files.Incarnation, files.Revision, ToHex(files.ChainHash), files.LogIndex, files.LogTerm,
        [.. files.Files.Select(file => new BackedUpFile(file.Name, (long)file.Bytes, ToHex(file.Hash), getStoredName(ToHex(file.Hash))))])
    {
        StalenessMs = files.HasStalenessMs ? files.StalenessMs : null,
        WasOpen = files.WasOpen,
        Epoch = files.Epoch,
        PurgedThrough = files.PurgedThrough,
        IsChecked = files.IsChecked,
        FormatVersion = files.FormatVersion == StorageVersion.Oldest ? null : files.FormatVersion,
        RestoredFrom = files.RestoredFrom.Count > 0 ? [.. files.RestoredFrom.Select(ToHex)] : null,
    };

    internal TableFiles ToProto()
    {
        TableFiles message = new()
        {
            HistoryId = FromHex(HistoryId),
            Incarnation = Incarnation,
            Revision = Revision,
            ChainHash = FromHex(ChainHash),
            LogIndex = LogIndex,
            LogTerm = LogTerm,
            FormatVersion = FormatVersion ?? StorageVersion.Oldest,
            RestoredFrom = { RestoredFrom?.Select(FromHex) ?? [] },
        };
        message.Files.AddRange(
            Files.Select(static file => new TableFile { Name = file.Name, Bytes = (ulong)file.Bytes, Hash = FromHex(file.Hash) }));
        return message;
    }

    private static string ToHex(ByteString bytes) => Convert.ToHexStringLower(bytes.Span);

    private static ByteString FromHex(string hex) => UnsafeByteOperations.UnsafeWrap(Convert.FromHexString(hex));
}

/// <param name="Name">The file's name in the table's directory on a node.</param>
/// <param name="Hash">The 128-bit XXH3 hash of the file's content, in hexadecimal.</param>
/// <param name="Stored">The file's name in the backup storage.</param>
public sealed record BackedUpFile(string Name, long Bytes, string Hash, string Stored);

/// <summary>A manifest reduced to its format version, the one field that can be read in every version.</summary>
internal sealed record ManifestVersion(int Format);

[JsonSourceGenerationOptions(
    PropertyNamingPolicy = JsonKnownNamingPolicy.CamelCase, RespectRequiredConstructorParameters = true, WriteIndented = true)]
[JsonSerializable(typeof(BackupManifest))]
[JsonSerializable(typeof(ManifestVersion))]
internal sealed partial class ManifestJson : JsonSerializerContext;
