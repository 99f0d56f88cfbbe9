using System.Text.Json;
using System.Text.Json.Serialization;
using Regatta.Storage.DataDirectory;
using Regatta.Storage.Files;

namespace Regatta.Server.Catalogue;

/// <summary>
/// For each table that this node copies from another site, stores the revision at which the initial sync is complete
/// (<see cref="Arrival"/>). Changes are written to disk before they become visible. Thread-safe.
/// </summary>
/// <remarks>
/// A table's entry is written before its files are created. A table without an entry was therefore created at this site, and needs no sync.
/// The entry is kept after the sync, because a crash can roll the table back to an earlier revision.
/// </remarks>
internal sealed class ArrivalStore
{
    private readonly Lock _gate = new();
    private readonly string _path;
    private readonly Dictionary<long, Arrival> _groups;
    private volatile bool _isNew;

    /// <exception cref="InvalidDataException">The file is damaged.</exception>
    public ArrivalStore(NodeDirectory directory)
    {
        _path = directory.ArrivalsPath;
        ArrivalFile stored = MirroredFile.Read(_path) is { } content ? Decode(_path, content) : new ArrivalFile(IsNew: false, []);
        (_isNew, HadCatalogue) = (stored.IsNew, stored.HadCatalogue);
        _groups = stored.Groups.ToDictionary(static group => group.Key, static group => new Arrival(group.Value));
    }

    /// <summary>
    /// True until this node has finished its initial sync of the catalogue and all tables. Tables created later do not reset it.
    /// </summary>
    public bool IsNew => _isNew;

    /// <summary>Whether the catalogue on this node was complete before <see cref="ExpectAgain"/>.</summary>
    public bool HadCatalogue { get; private set; }

    public Arrival Of(long groupId)
    {
        lock (_gate)
            return _groups.GetValueOrDefault(groupId) ?? new Arrival(0);
    }

    /// <summary>
    /// Records that this node is new and needs an initial sync of the catalogue. At a follower site, call this before creating the
    /// catalogue's Raft group.
    /// </summary>
    public void ExpectCatalogue()
    {
        lock (_gate)
        {
            (_isNew, HadCatalogue) = (true, false);
            Expect([CatalogueKeys.CatalogueGroup], onDisk: []);
        }
    }

    /// <summary>Records that all groups on the disk need another sync, because they lose their latest changes with the Raft log.</summary>
    public void ExpectAgain(long[] onDisk)
    {
        lock (_gate)
        {
            (_isNew, HadCatalogue) = (true, HadCatalogue || !_isNew);
            Expect(onDisk, onDisk);
        }
    }

    /// <summary>Records that new Raft groups need an initial sync from another site. Call this before creating them.</summary>
    /// <param name="fetched">The ids of the new groups.</param>
    /// <param name="onDisk">
    /// The ids of the existing groups. Old entries for any other id are removed, because a deleted group's id can be reused.
    /// </param>
    public void Expect(IReadOnlyCollection<long> fetched, IReadOnlyCollection<long> onDisk)
    {
        lock (_gate)
        {
            long[] gone = [.. _groups.Keys.Except(onDisk)];
            if (gone.Length + fetched.Count == 0)
                return;
            foreach (long groupId in gone)
                _groups.Remove(groupId);
            foreach (long groupId in fetched)
                _groups[groupId] = new Arrival(Arrival.Unknown);
            Write(_isNew, Revisions());
        }
    }

    /// <summary>
    /// Records the revision that each group must reach to finish its initial sync. Keeps the lowest one reported for a group.
    /// </summary>
    public void Hear(IEnumerable<(long GroupId, long Revision)> heard)
    {
        lock (_gate)
        {
            Dictionary<long, long> next = Revisions();
            bool isChanged = false;
            foreach ((long groupId, long revision) in heard.Where(one => one.Revision < next.GetValueOrDefault(one.GroupId)))
                (next[groupId], isChanged) = (revision, true);
            if (!isChanged)
                return;
            Write(_isNew, next);
            foreach ((long groupId, long revision) in next)
                _groups[groupId].Revision = revision;
        }
    }

    /// <summary>Records that the initial sync of all tables has finished, which clears <see cref="IsNew"/>.</summary>
    public void NoteAllArrived()
    {
        lock (_gate)
        {
            Write(isNew: false, Revisions());
            _isNew = false;
        }
    }

    private static ArrivalFile Decode(string path, byte[] content)
    {
        try
        {
            return JsonSerializer.Deserialize(content, ArrivalJson.Default.ArrivalFile) is { Groups: not null } file
                ? file
                : throw new JsonException("It lists no groups.");
        }
        catch (JsonException e)
        {
            throw new InvalidDataException(
                $"{path} is damaged, and has no intact mirror. Start the node with an empty data directory. "
                    + "If it has joined with a token, it needs a new one from `regatta site invite --add`.", e);
        }
    }

    private Dictionary<long, long> Revisions() => _groups.ToDictionary(static group => group.Key, static group => group.Value.Revision);

    private void Write(bool isNew, Dictionary<long, long> groups) => MirroredFile.Write(
        _path, JsonSerializer.SerializeToUtf8Bytes(new ArrivalFile(isNew, groups, HadCatalogue), ArrivalJson.Default.ArrivalFile));
}

/// <summary>The content of <c>arrivals.json</c>, which tracks the initial sync of tables copied from another site.</summary>
/// <param name="Groups">For each table, by Raft group id, the revision at which its initial sync is complete.</param>
internal sealed record ArrivalFile(bool IsNew, Dictionary<long, long> Groups, bool HadCatalogue = false);

/// <summary>Encodes and decodes <see cref="ArrivalFile"/>.</summary>
[JsonSourceGenerationOptions(PropertyNamingPolicy = JsonKnownNamingPolicy.CamelCase, RespectRequiredConstructorParameters = true)]
[JsonSerializable(typeof(ArrivalFile))]
internal sealed partial class ArrivalJson : JsonSerializerContext;
