using System.Text.Json;
using System.Text.Json.Serialization;
using Regatta.Core;
using Regatta.Storage.DataDirectory;
using Regatta.Storage.Files;

namespace Regatta.Server.Catalogue;

/// <summary>
/// For each table that this node copies from another site, stores the revision at which the initial sync is complete
/// (<see cref="InitialSyncTarget"/>). Changes are written to disk before they become visible. Thread-safe.
/// </summary>
/// <remarks>
/// A table's entry is written before its files are created. A table without an entry was therefore created at this site, and needs no sync.
/// The entry is kept after the sync, because a crash can roll the table back to an earlier revision.
/// The store also has each group's table name: after a leader site has lost data unnoticed, a new table can get the id of a lost one.
/// </remarks>
internal sealed class InitialSyncStore
{
    private readonly Lock _gate = new();
    private readonly NodeDirectory _directory;
    private readonly Dictionary<long, InitialSyncTarget> _targetsByGroup;
    private readonly Dictionary<long, string> _namesByGroup;
    private volatile bool _isNewNode;
    private volatile bool _hasFile;

    public InitialSyncStore(NodeDirectory directory)
    {
        InitialSyncFile? file = TryRead(directory.InitialSyncTargetsPath);
        (_directory, _hasFile) = (directory, file is not null);
        InitialSyncFile stored = file ?? new InitialSyncFile(IsNew: false, []);
        (_isNewNode, HadCatalogueBeforeResync, _namesByGroup) = (stored.IsNew, stored.HadCatalogue, stored.Names ?? []);
        _targetsByGroup = stored.Groups.ToDictionary(static group => group.Key, static group => new InitialSyncTarget(group.Value));
    }

    /// <summary>
    /// True until this node has finished its initial sync of the catalogue and all tables. Tables created later do not reset it.
    /// </summary>
    public bool IsInitialSyncPending => _isNewNode;

    /// <summary>Whether the catalogue on this node was complete before <see cref="MarkGroupsNeedResync"/>.</summary>
    public bool HadCatalogueBeforeResync { get; private set; }

    /// <summary>
    /// Whether the groups on the disk may be incomplete although they have no entry, because the file and its mirror are missing or
    /// damaged. The leader site's tables are complete without one.
    /// </summary>
    /// <param name="catalogueEpoch">The epoch of this node's catalogue.</param>
    public bool HasLostTargets(SiteEpoch catalogueEpoch) => !_hasFile && !_directory.HasBecomeLeaderSite(catalogueEpoch);

    public InitialSyncTarget Get(long groupId)
    {
        lock (_gate)
            return _targetsByGroup.GetValueOrDefault(groupId) ?? new InitialSyncTarget(0);
    }

    /// <summary>Whether this node last opened the table's Raft group for a table with another name.</summary>
    public bool IsGroupReused(CatalogueTable table)
    {
        lock (_gate)
            return _namesByGroup.GetValueOrDefault(table.GroupId, table.FinalName) != table.FinalName;
    }

    /// <summary>
    /// Records that this node is new and needs an initial sync of the catalogue. At a follower site, call this before creating the
    /// catalogue's Raft group.
    /// </summary>
    /// <param name="existingGroupIds">The ids of the groups on the disk, which keep their entries.</param>
    public void MarkCatalogueNeedsSync(long[] existingGroupIds)
    {
        lock (_gate)
        {
            (_isNewNode, HadCatalogueBeforeResync) = (true, false);
            ExpectGroups([CatalogueKeys.CatalogueGroupId], existingGroupIds);
        }
    }

    /// <summary>Records that all groups on the disk need another sync, because the Raft log or this store's file is lost.</summary>
    public void MarkGroupsNeedResync(long[] existingGroupIds)
    {
        lock (_gate)
        {
            (_isNewNode, HadCatalogueBeforeResync) = (true, HadCatalogueBeforeResync || !_isNewNode);
            ExpectGroups(existingGroupIds, existingGroupIds);
        }
    }

    /// <summary>Records that new Raft groups need an initial sync from another site. Call this before creating them.</summary>
    /// <param name="existingGroupIds">
    /// The ids of the existing groups. Old entries for any other id are removed, because a deleted group's id can be reused.
    /// </param>
    /// <param name="opening">The tables that the caller is about to open. A group whose name has changed needs another sync.</param>
    public void ExpectGroups(
        IReadOnlyCollection<long> newGroupIds, IReadOnlyCollection<long> existingGroupIds, params IEnumerable<CatalogueTable> opening)
    {
        lock (_gate)
        {
            long[] removedGroupIds = [.. _targetsByGroup.Keys.Union(_namesByGroup.Keys).Except(existingGroupIds)];
            foreach (long groupId in removedGroupIds)
            {
                _targetsByGroup.Remove(groupId);
                _namesByGroup.Remove(groupId);
            }

            foreach (long groupId in newGroupIds.Where(groupId => Get(groupId).TargetRevision != InitialSyncTarget.ReusedGroupRevision))
                _targetsByGroup[groupId] = new InitialSyncTarget(InitialSyncTarget.UnknownRevision);
            CatalogueTable[] renamed = [.. opening.Where(table => _namesByGroup.GetValueOrDefault(table.GroupId) != table.FinalName)];
            foreach (CatalogueTable table in renamed)
            {
                if (IsGroupReused(table))
                    _targetsByGroup[table.GroupId] = new InitialSyncTarget(InitialSyncTarget.ReusedGroupRevision);
                _namesByGroup[table.GroupId] = table.FinalName;
            }

            if (removedGroupIds.Length + newGroupIds.Count + renamed.Length > 0)
                Write(_isNewNode, GetTargetRevisions());
        }
    }

    /// <summary>
    /// Records the revision that each group must reach to finish its initial sync. Keeps the lowest one reported for a group.
    /// </summary>
    public void RecordTargets(IEnumerable<(long GroupId, long Revision)> targets)
    {
        lock (_gate)
        {
            Dictionary<long, long> next = GetTargetRevisions();
            bool isChanged = false;
            foreach ((long groupId, long revision) in targets.Where(target => target.Revision < next.GetValueOrDefault(target.GroupId)))
                (next[groupId], isChanged) = (revision, true);
            if (!isChanged)
                return;
            Write(_isNewNode, next);
            foreach ((long groupId, long revision) in next)
                _targetsByGroup[groupId].TargetRevision = revision;
        }
    }

    /// <summary>Records that the initial sync of all tables has finished, which clears <see cref="IsInitialSyncPending"/>.</summary>
    public void MarkAllTablesSynced()
    {
        lock (_gate)
        {
            Write(isNew: false, GetTargetRevisions());
            _isNewNode = false;
        }
    }

    /// <returns>Null if the file is missing or damaged.</returns>
    private static InitialSyncFile? TryRead(string path)
    {
        if (MirroredFile.Read(path) is not { } content)
            return null;
        try
        {
            return JsonSerializer.Deserialize(content, InitialSyncJson.Default.InitialSyncFile) is { Groups: not null } file ? file : null;
        }
        catch (JsonException)
        {
            return null;
        }
    }

    private Dictionary<long, long> GetTargetRevisions() =>
        _targetsByGroup.ToDictionary(static group => group.Key, static group => group.Value.TargetRevision);

    private void Write(bool isNew, Dictionary<long, long> groups)
    {
        InitialSyncFile file = new(isNew, groups, HadCatalogueBeforeResync, _namesByGroup);
        MirroredFile.Write(
            _directory.InitialSyncTargetsPath, JsonSerializer.SerializeToUtf8Bytes(file, InitialSyncJson.Default.InitialSyncFile));
        _hasFile = true;
    }
}

/// <summary>The content of <c>arrivals.json</c>, which tracks the initial sync of tables copied from another site.</summary>
/// <param name="Groups">For each table, by Raft group id, the revision at which its initial sync is complete.</param>
/// <param name="Names">The table names, by Raft group id. Null counts as empty.</param>
internal sealed record InitialSyncFile(
    bool IsNew, Dictionary<long, long> Groups, bool HadCatalogue = false, Dictionary<long, string>? Names = null);

[JsonSourceGenerationOptions(PropertyNamingPolicy = JsonKnownNamingPolicy.CamelCase, RespectRequiredConstructorParameters = true)]
[JsonSerializable(typeof(InitialSyncFile))]
internal sealed partial class InitialSyncJson : JsonSerializerContext;
