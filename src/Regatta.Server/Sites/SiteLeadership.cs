using System.Collections.Immutable;
using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Tables;

namespace Regatta.Server.Sites;

/// <summary>
/// Tracks which site is the leader site, and so whether this site may accept writes. Thread-safe; cheap enough for every request.
/// </summary>
/// <remarks>
/// The newest known epoch (the numbered period of one leader site) decides. It comes from the catalogue (the replicated system table), or
/// from gossip if the catalogue does not have it yet.
/// </remarks>
/// <param name="site">Id of this site.</param>
/// <param name="hasFounded">Whether this site is the original leader site, which leads until another site is promoted.</param>
internal sealed partial class SiteLeadership(Guid site, bool hasFounded, TableCatalogue catalogue, ILogger<SiteLeadership> logger)
{
    /// <summary>
    /// More changes of the leader site than there can be. A wrong number could not be taken back: later epochs have higher ones.
    /// </summary>
    private const long MostNumber = 1 << 20;

    private readonly Lock _gate = new();
    private volatile Heard _heard = new(default, []);

    public Guid Site => site;

    /// <summary>The epoch in which this site led under another id, before <c>regatta site recover</c>; null: there is none.</summary>
    public SiteEpoch? Succeeds { get; init; }

    /// <summary>
    /// This site was recovered from one disk of the leader site, which may lack acknowledged writes, and no site was promoted since. It
    /// accepts no writes until it has promoted itself by force.
    /// </summary>
    public bool MustTakeOver => Succeeds == Latest;

    /// <summary>Why the last attempt to take over has failed; null: none has.</summary>
    public string? TakeoverObstacle { get => Volatile.Read(ref field); set => Volatile.Write(ref field, value); }

    /// <summary>Raised when another site has told something new.</summary>
    public Signal Gossiped { get; } = new();

    /// <summary>The latest epoch that this node knows.</summary>
    public SiteEpoch Latest => _heard.Epoch is var heard && heard > catalogue.Epoch ? heard : catalogue.Epoch;

    /// <summary>This site leads: it accepts writes to the catalogue, and to every table that <see cref="HasBegun"/> its epoch.</summary>
    public bool Leads => catalogue.Epoch is var own && _heard.Epoch <= own && (own.Number == 0 ? hasFounded : own.Site == site);

    /// <summary>This site has handed over, and the successor may still need its last writes.</summary>
    public bool HasAppointed => catalogue.Epoch is var own && _heard.Epoch <= own && own.By == site && own.Site != site;

    /// <summary>The site whose changes this one pulls; null: the one that has founded the history.</summary>
    public Guid? Source => Latest is { Number: > 0 } latest ? latest.Site == site ? latest.By : latest.Site : null;

    /// <summary>Where other sites said that the site of <see cref="Latest"/> is.</summary>
    public ImmutableArray<Uri> ToldAddresses => _heard is { } heard && heard.Epoch == Latest ? heard.Addresses : [];

    /// <summary>
    /// Whether the table's history has reached the catalogue's epoch. Until then a new leader site lacks writes of the former one, or has
    /// not begun its own epoch there.
    /// </summary>
    public bool HasBegun(ServedTable table) => table.Group.Reader.Epoch == catalogue.Epoch && table.HasArrived;

    /// <summary>
    /// Whether the table's history has reached <see cref="Latest"/>. Until then it may have writes that the new leader site lacks.
    /// </summary>
    public bool IsCurrent(ServedTable table) => table.Group.Reader.Epoch == Latest;

    /// <summary>
    /// Whether this site begins the catalogue's epoch in the table. A table that was created in the epoch is unknown to
    /// the former leader site.
    /// </summary>
    public bool Begins(ServedTable table) => catalogue.Epoch is { Number: > 0 } own
        ? table.Group.Reader.Epoch <= own && (IsNew(table) ? own.Site : own.By) == site
        : Leads;

    /// <summary>Whether the table was created in the catalogue's epoch.</summary>
    public bool IsNew(ServedTable table) => CatalogueKeys.EpochOf(table.Incarnation.Number) == catalogue.Epoch.Number;

    /// <summary>Whether this site has created the table with this incarnation number, and has led since.</summary>
    public bool HasCreated(long number) => Leads && CatalogueKeys.EpochOf(number) == catalogue.Epoch.Number;

    /// <summary>Whether this site accepts writes to the table.</summary>
    public bool Accepts(ServedTable table) => Leads && HasBegun(table);

    /// <summary>Returns the table if this site accepts writes to it.</summary>
    /// <exception cref="ServerException"><see cref="ErrorKind.NotLeaderSite"/>.</exception>
    public ServedTable Writable(ServedTable table) => Accepts(table) ? table : throw ServerError.NotLeaderSite.ToException();

    /// <summary>
    /// Brings an empty table to revision 1, if this site accepts its writes. Under etcd's rules revision 0 means "not set", so no table
    /// may have it. The table takes this revision once, whichever node proposes it first.
    /// </summary>
    public async ValueTask TakeFirstRevisionAsync(ServedTable table, CallDeadline deadline)
    {
        if (table.Group.Reader.Revision > 0 || !Accepts(table))
            return;
        ProposalOutcome outcome = await table.Group.ProposeAsync(
            new ReplicatedBatch(table.Incarnation, 0, [new DummyCommand()]), deadline.Token);
        if (outcome.Result is null)
            throw Failures.Proposal(outcome, deadline);
    }

    /// <summary>Takes over what another site has told.</summary>
    /// <param name="addresses">Replication URLs of the site that leads in that epoch; empty: not known.</param>
    public void Hear(SiteEpoch epoch, ImmutableArray<Uri> addresses)
    {
        lock (_gate)
        {
            SiteEpoch latest = Latest;
            if (epoch < latest || epoch.Number is 0 or > MostNumber
                || (epoch == latest && (addresses.IsEmpty || addresses.SequenceEqual(ToldAddresses))))
                return;
            _heard = new Heard(epoch, addresses);
            if (epoch > latest)
                LogHeard(epoch.Site, epoch.Number);
        }

        Gossiped.Raise();
    }

    [LoggerMessage(LogLevel.Warning, "Site {Site:N} leads now, in epoch {Epoch}")]
    private partial void LogHeard(Guid site, long epoch);

    /// <summary>The latest leader site learned by gossip: its epoch and the addresses of its nodes.</summary>
    private sealed record Heard(SiteEpoch Epoch, ImmutableArray<Uri> Addresses);
}
