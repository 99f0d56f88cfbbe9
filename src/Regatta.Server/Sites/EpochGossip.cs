using System.Collections.Concurrent;
using System.Collections.Immutable;
using System.Runtime.CompilerServices;
using Google.Protobuf;
using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Protocol.Replication;
using Regatta.RaftLog;
using Regatta.Replication;
using Regatta.Replication.Pull;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Options;
using Regatta.Server.Sites.Members;

namespace Regatta.Server.Sites;

/// <summary>
/// Exchanges the latest epoch, which names the leader site, with the nodes of other sites. This is how a former leader site learns that it
/// was replaced, and how follower sites find the new one. Thread-safe.
/// </summary>
/// <remarks>
/// The leader site stores all nodes' addresses in the catalogue, and <c>GossipRounds</c> chooses which nodes to contact. If a node's site
/// has the right to lead, the node signs and announces the epoch that its catalogue holds. Other nodes forward the last announcement that
/// they accepted.
/// </remarks>
internal sealed partial class EpochGossip(
    SiteLeadership leadership, TableCatalogue catalogue, IRemoteSites sites, NodeAddresses own, ServerOptions options, TimeProvider time,
    PromotionRights rights, AnnouncementStore announcements, RoundTrips trips, SiteLease lease, EpochConflicts conflicts,
    ILogger<EpochGossip> logger)
{
    // This node asks the leader site to record its address in the catalogue. If the record is still missing after this many answered
    // requests, the node assumes a refusal and retries less often.
    private const int PromptRegistrations = 10;

    private static readonly TimeSpan RefusedInterval = TimeSpan.FromSeconds(30);
    private static readonly TimeSpan Timeout = TimeSpan.FromSeconds(1);
    private static readonly TimeSpan AnnouncementTimeout = TimeSpan.FromSeconds(5);

    // How long to cache the result of verifying an epoch announcement. The warning about a rejected announcement is shown for twice as
    // long.
    private static readonly TimeSpan Memory = TimeSpan.FromMinutes(1);

    // For each address that this node has called: the site that last answered there, and when.
    private readonly ConcurrentDictionary<Uri, (ByteString? Site, long At)> _answers = new();

    private readonly RegistrationQuota _quota = new(catalogue.AllSiteNodes);

    private volatile Believed? _believed =
        announcements.Stored is { Signature.IsEmpty: false } stored ? new(CommandMessages.Read(stored.Epoch), stored, At: null) : null;

    private volatile Doubted? _doubted;
    private volatile Unrecorded? _unrecorded;
    private volatile StrongBox<long>? _lastStranger;

    /// <summary>Whether this node has an address that other sites can connect to.</summary>
    public bool HasAddress => own.ForSites is not null;

    /// <summary>
    /// Whether this node has registered with the leader site and is waiting for its entry to appear in the local catalogue.
    /// </summary>
    public bool AwaitsRecord => _unrecorded is not null;

    /// <summary>
    /// Whether this leader site might have lost its data and restarted with empty disks. True if its catalogue lists no sites, yet a site
    /// with a different history id has recently contacted it. That site might have been its follower before the loss.
    /// </summary>
    public bool MayHaveLostDisks =>
        _lastStranger is { } last && time.GetElapsedTime(last.Value) < 2 * Memory && leadership.Leads && Listed().IsEmpty;

    /// <summary>Tells this process apart from a clone of the node, and from its earlier starts.</summary>
    public ulong ProcessId { get; } = (ulong)Random.Shared.NextInt64(1, long.MaxValue);

    /// <summary>The description of this node that is sent to other sites.</summary>
    public SiteNode Self => new()
    {
        Site = CommandMessages.Id(leadership.Site),
        NodeId = (ulong)options.RaftNodeId,
        SiteName = options.ClusterName,
        Address = own.ForSites is { } address ? Text(address) : "",
    };

    /// <exception cref="ServerException">Other sites would not accept this site as the leader site.</exception>
    public void ThrowUnlessMayLead()
    {
        if (rights.Objection(rights.Own) is { } objection)
            throw ServerError.Precondition(
                $"this site cannot be promoted, because other sites would reject it as the leader site: {objection.Message}").ToException();
    }

    /// <summary>
    /// Returns warnings for the operator about rejected promotions, and about problems that could affect a future promotion.
    /// </summary>
    public IEnumerable<string> Warnings()
    {
        if (_doubted is { } doubted && doubted.Epoch > leadership.Latest && time.GetElapsedTime(doubted.At) < 2 * Memory)
        {
            yield return $"another site claims to lead in epoch {doubted.Epoch.Number}, which this site does not accept: {doubted.Reason}. "
                + "Unless an administrator has promoted that site, treat it as compromised: see `regatta site forget`";
        }

        if (_unrecorded is { Answers: >= PromptRegistrations } && !leadership.Leads)
        {
            yield return "the leader site has not recorded this node's address: check that its certificate names the site, that no other "
                + "site has the address, that no second machine runs as this node, that site-name is printable, "
                + "and that each relay on the way has all tables and the right 'forward' ('promote' for a standby)";
        }

        if (leadership.Upstream.Relay is { } relay && rights.Own is { } self && rights.Objection(self) is null
            && Known().Any(node => node.Site == relay.Id && !rights.MayLead(node)))
        {
            yield return $"this site has the right 'promote', but follows the relay '{relay.Name}', "
                + "which lacks it and could forge this site's data and rules. Change replication.leader-address";
        }

        SiteNodeRecord[] followers = leadership.Leads ? [.. Known().Where(node => node.Site != leadership.Site)] : [];
        if (followers.Length == 0)
            yield break;
        if (!followers.Any(rights.MayLead))
            yield return "no follower site may be promoted if this site is lost: grant 'promote' to a follower site that you fully trust";
        if (rights.Objection(rights.Own) is { } objection)
            yield return $"other sites would not follow this one after `regatta site recover`: {objection.Message}";
    }

    /// <summary>Exchanges epochs with a node.</summary>
    /// <returns>The other node's answer, already processed by this node. Null if this site follows Go Regatta.</returns>
    /// <exception cref="LeaderSiteException">The other node refuses the call, or does not answer.</exception>
    /// <exception cref="InvalidDataException">The answer is malformed.</exception>
    public async Task<Meeting?> MeetAsync(Uri node, CancellationToken cancellationToken)
    {
        if (catalogue.FollowsGoRegatta)
            return null;
        Meeting answer = await sites.GossipAsync(node, Message(), cancellationToken);
        // A site can register ever new addresses.
        if (_answers.Count > RoundTrips.MaxAddresses)
            _answers.Clear();
        _answers[node] = (answer.Node is { Site.Length: 16 } other ? other.Site : null, time.GetTimestamp());
        // The peer might report that witnesses are configured although this site knows of none. Believe that only if the peer's site has
        // the right to be promoted, because needing witnesses can block this site's writes.
        if (answer is { NeedsWitnesses: true, Witnesses: { } theirs } && lease.Witnesses is null
            && Known().Any(known => known.Address == Text(node) && rights.MayLead(known)))
            lease.Hear(theirs);
        return Hear(answer);
    }

    /// <summary>
    /// Exchanges epochs with these nodes once. Waits at most a second, but answers that arrive later are still processed.
    /// </summary>
    public Task ExchangeAsync(IEnumerable<Uri> nodes, CancellationToken cancellationToken) =>
        Task.WhenAll(nodes.Select(node => trips.AskAsync(node, Timeout, token => MeetAsync(node, token), cancellationToken)));

    /// <summary>
    /// Announces the catalogue's current epoch to the given nodes. Waits up to five seconds for their answers, or longer on slow links.
    /// </summary>
    /// <returns>The addresses of the nodes that have not confirmed the announced epoch or a later one.</returns>
    public async Task<IEnumerable<string>> AnnounceAsync(Uri[] nodes, CancellationToken cancellationToken)
    {
        SiteEpoch epoch = catalogue.Epoch;
        Meeting?[] answers = await Task.WhenAll(nodes.Select(node => trips.AskAsync(
            node, trips.Patience(node, AnnouncementTimeout, trips: 4), token => MeetAsync(node, token), cancellationToken)));
        return nodes.Where((_, index) => answers[index] is not { } known || CommandMessages.Read(known.Epoch) < epoch).Select(Text);
    }

    /// <summary>
    /// Ensures that the catalogue lists this node. Even a node without an address is registered, so that its site is still known after a
    /// promotion.
    /// </summary>
    /// <param name="checksIdentity">Whether to also check that the registered identity matches the node's current certificate.</param>
    public async Task EnsureRegisteredAsync(bool checksIdentity, CancellationToken cancellationToken)
    {
        (ImmutableArray<SiteNodeRecord> known, SiteNode self) = (Listed(), Self);
        SiteNodeRecord? listed = known.FirstOrDefault(node => node.Site == leadership.Site && node.NodeId == options.RaftNodeId);
        if (!own.AreBound || (listed?.Address == self.Address && listed.SiteName == self.SiteName && (!checksIdentity || IsOwn(listed))))
            _unrecorded = null;
        else if (!leadership.Leads && !sites.LeaderAddresses.IsEmpty)
            await AskToRegisterAsync(cancellationToken);
        // A node of the leader site adds itself to the catalogue only after another site has registered.
        else if (leadership.Leads && known.Any(node => node.Site != leadership.Site))
            await RegisterSelfAsync(cancellationToken);

        bool IsOwn(SiteNodeRecord node) =>
            node.ClaimedBy is null && node.Who == rights.Own?.Name && (rights.Own?.Groups ?? []).SequenceEqual(node.Groups ?? []);
    }

    /// <summary>Handles a gossip message from another site, and replies with the latest epoch that this node knows.</summary>
    /// <param name="path">The sending site, followed by the relays that forwarded the message. See <see cref="Call.Sites"/>.</param>
    /// <exception cref="InvalidDataException">The message is malformed.</exception>
    public async Task<Meeting> AnswerAsync(Meeting theirs, IReadOnlyList<Caller> path, CancellationToken cancellationToken)
    {
        if (CommandMessages.Id(theirs.HistoryId) != catalogue.History)
        {
            _lastStranger = new(time.GetTimestamp());
            return new Meeting();
        }

        Hear(theirs);
        Caller? identity = path is [var first, ..] ? first : null;
        // Registering publishes the sender's address to all sites, and a relay could forge the sender's identity. So if that identity has
        // the right to be promoted, require every relay on the path to have that right too.
        bool isVouched = rights.Objection(identity) is not null || path.All(site => rights.Objection(site) is null);
        if (leadership.Leads && isVouched && theirs.Node is { } node)
            await RegisterAsync(node, identity, rights.ClaimantOf(theirs, path), cancellationToken);
        return Message();
    }

    /// <summary>
    /// Replies to gossip from a site that lacks the right to follow this one. The reply still includes the latest epoch, because the caller
    /// might be a former leader site that needs to learn that it was replaced.
    /// </summary>
    /// <returns>Null if the caller belongs to another deployment.</returns>
    public Meeting? AnswerRefused(Meeting theirs)
    {
        if (theirs.HistoryId != CommandMessages.Id(catalogue.History))
            return null;
        Hear(theirs);
        Meeting own = Message();
        return CommandMessages.Read(own.Epoch) > CommandMessages.Read(theirs.Epoch)
            ? new Meeting(own) { Node = null }
            : new Meeting { HistoryId = own.HistoryId, Epoch = own.Epoch, Witnesses = own.Witnesses, NeedsWitnesses = own.NeedsWitnesses };
    }

    /// <summary>Makes a node and its address known to all sites. Runs at the leader site.</summary>
    /// <param name="identity">The calling site, as named in its certificate. See <see cref="Call.Site"/>.</param>
    /// <param name="claimedBy">See <see cref="SiteNodeRecord.ClaimedBy"/>.</param>
    /// <exception cref="InvalidDataException">The node's site id is malformed.</exception>
    public async Task RegisterAsync(SiteNode node, Caller? identity, string? claimedBy, CancellationToken cancellationToken)
    {
        Guid site = CommandMessages.Id(node.Site);
        // Register this node first, so that any catalogue that lists a follower site also has the leader site's address.
        await RegisterSelfAsync(cancellationToken);
        // Other sites connect to the registered addresses. So a site that has no right to be promoted must not overwrite the address of a
        // site that has that right.
        if (rights.Objection(identity) is null || (site != leadership.Site
            && !Listed().Any(known => known.Site == site && known.NodeId == (long)node.NodeId && rights.MayLead(known))))
            await StoreAsync(node, identity, claimedBy, cancellationToken);
    }

    /// <summary>Returns the replication URLs of a site's nodes, or an empty array if none are known.</summary>
    public ImmutableArray<Uri> AddressesOf(Guid site)
    {
        SiteNodeRecord[] nodes = [.. catalogue.SiteNodes().Where(node => node.Site == site)];
        // Prefer nodes whose identity has the right to be promoted. Other entries might be forged, because any site can register a node
        // under another site's id.
        return [.. (nodes.Any(rights.MayLead) ? nodes.Where(rights.MayLead) : nodes).Select(static node => new Uri(node.Address))];
    }

    /// <summary>Whether a site has recently answered this node's gossip at one of its advertised addresses.</summary>
    public bool HasAnswered(Guid site, TimeSpan within) => AddressesOf(site).Any(address =>
        _answers.TryGetValue(address, out var last) && last.Site == CommandMessages.Id(site) && time.GetElapsedTime(last.At) < within);

    public bool IsOfOwnSite(Uri address) => AddressesOf(leadership.Site).Contains(address);

    /// <summary>Returns the replication URLs of the leader site, followed by those of other sites that have the right to lead.</summary>
    public IEnumerable<Uri> TrustedAddresses() => sites.LeaderAddresses.Union(
        Known().Where(node => node.Site != leadership.Site && rights.MayLead(node)).Select(static node => new Uri(node.Address)));

    private static string Text(Uri address) => address.GetLeftPart(UriPartial.Authority);

    /// <summary>The nodes of all sites that have registered an address.</summary>
    public ImmutableArray<SiteNodeRecord> Known() => catalogue.SiteNodes();

    /// <summary>The registered nodes of all sites, including those without an address.</summary>
    public ImmutableArray<SiteNodeRecord> Listed() => catalogue.AllSiteNodes();

    private async Task AskToRegisterAsync(CancellationToken cancellationToken)
    {
        if (catalogue.FollowsGoRegatta
            || (_unrecorded is { Answers: >= PromptRegistrations } last && time.GetElapsedTime(last.At) < RefusedInterval))
            return;
        using TimeLimit limit = new(RoundTrips.Longest, time, cancellationToken);
        try
        {
            Hear(await sites.RegisterAsync(rights.SignRegistration(Message()), limit.Token));
            _unrecorded = new Unrecorded((_unrecorded?.Answers ?? 0) + 1, time.GetTimestamp());
        }
        catch (Exception e) when (e is LeaderSiteException or OperationCanceledException or InvalidDataException)
        {
            // Ignore the failure. The next gossip round retries the registration.
            cancellationToken.ThrowIfCancellationRequested();
        }
    }

    private Task RegisterSelfAsync(CancellationToken cancellationToken) =>
        own.AreBound ? StoreAsync(Self, rights.Own, claimedBy: null, cancellationToken) : Task.CompletedTask;

    private Task StoreAsync(SiteNode node, Caller? identity, string? claimedBy, CancellationToken cancellationToken)
    {
        if (!SiteAddress.TryRead(node.Address, out Uri? address) && node.Address.Length > 0)
            return Task.CompletedTask;
        SiteNodeRecord record = new(
            CatalogueRecords.CurrentFormat, CommandMessages.Id(node.Site), (long)node.NodeId, node.SiteName,
            address is null ? "" : Text(address), identity?.Name, identity?.Groups.ToArray())
        { ClaimedBy = claimedBy, IsChecked = identity is not null };
        return rights.MayLead(record) ? catalogue.RegisterAsync(record, cancellationToken) : _quota.WriteAsync(record, WriteAsync);

        // The caller must not cancel the write: the record would leave the quota, and still be committed.
        async Task WriteAsync()
        {
            using TimeLimit limit = new(RoundTrips.Longest, time, CancellationToken.None);
            await catalogue.RegisterAsync(record, limit.Token);
        }
    }

    /// <summary>Verifies the epoch that another node has announced, and adopts it unless it is invalid or outdated.</summary>
    /// <returns>The message that was passed in, whether or not its epoch was accepted.</returns>
    private Meeting Hear(Meeting theirs)
    {
        SiteEpoch epoch = CommandMessages.Read(theirs.Epoch);
        if (!SiteState.IsAnnounceable(epoch) || epoch < leadership.Latest || CommandMessages.Id(theirs.HistoryId) != catalogue.History
            || (_believed is { At: { } at } known && known.Epoch == epoch && known.Said.LeaderAddresses.Equals(theirs.LeaderAddresses)
                && time.GetElapsedTime(at) < Memory))
            return theirs;
        Meeting said = AnnouncementStore.AnnouncementIn(theirs);
        if ((rights.Problem(said) ?? ObjectionOfWitnesses(epoch, theirs)) is { } problem)
        {
            Doubt(epoch, problem);
            return theirs;
        }

        announcements.Keep(said);
        leadership.Report(AnnouncementStore.EventOf(said));
        if (!theirs.Signature.IsEmpty && epoch == leadership.Latest)
            _believed = new Believed(epoch, said, time.GetTimestamp());
        return theirs;
    }

    /// <summary>
    /// Checks whether the promotion that began a new epoch bypassed the witnesses. A valid promotion always announces a new version of the
    /// witness set, even if it removes all witnesses. So an epoch that comes with an older version than ours must be rejected.
    /// </summary>
    /// <returns>The reason to reject the epoch, or null if there is none.</returns>
    private string? ObjectionOfWitnesses(SiteEpoch epoch, Meeting theirs)
    {
        const string Reason = $"was promoted without knowing of the witnesses. To make it follow, {EpochConflicts.Advice}";
        if (epoch <= leadership.Latest || !lease.IsInForce || !(theirs.Witnesses ?? new()).IsOlderThan(lease.Record.Set))
            return null;
        conflicts.Record($"site {catalogue.NameOf(epoch.Site)} {Reason}", epoch.Number);
        return $"it {Reason}";
    }

    private void Doubt(SiteEpoch epoch, string reason)
    {
        if (epoch <= leadership.Latest || (_doubted is { } last && time.GetElapsedTime(last.At) < Memory))
            return;
        _doubted = new Doubted(epoch, reason, time.GetTimestamp());
        LogDoubted(epoch.Number, reason);
    }

    private Meeting Message()
    {
        SiteEpoch latest = leadership.Latest;
        Uri? address = own.ForSites;
        Meeting message = new()
        {
            HistoryId = CommandMessages.Id(catalogue.History),
            Epoch = CommandMessages.Of(latest),
            // Do not describe this node until its port is bound. Its address would be empty, and the leader site would erase the address
            // that it has stored.
            Node = own.AreBound ? new SiteNode(Self) { ProcessId = ProcessId } : null,
        };
        bool signs = latest.Number > 0 && latest == catalogue.Epoch && rights.Objection(rights.Own) is null;
        if (!signs && _believed is { } believed && believed.Epoch == latest)
            return new Meeting(believed.Said) { Node = message.Node };
        ImmutableArray<Uri> addresses = AddressesOf(latest.Site);
        if (addresses.IsEmpty)
            addresses = latest.Site == leadership.Site && address is not null ? [address] : leadership.Current.ToldAddresses;
        message.LeaderAddresses.AddRange(addresses.Select(Text));
        (message.Witnesses, message.NeedsWitnesses) = latest != catalogue.Epoch ? (announcements.Stored?.Witnesses, false)
            : lease.Record.Set is { Epoch: not null } set ? (new WitnessSet { Epoch = set.Epoch, Version = set.Version }, lease.IsInForce)
            : default;
        if (signs)
            rights.Sign(message);
        return message;
    }

    [LoggerMessage(LogLevel.Warning, "Announcement of epoch {Epoch} ignored: {Reason}")]
    private partial void LogDoubted(long epoch, string reason);

    /// <summary>
    /// A signed epoch announcement that this node accepted. <c>At</c> is when it was verified, or null if it was loaded from disk.
    /// </summary>
    private sealed record Believed(SiteEpoch Epoch, Meeting Said, long? At);

    /// <summary>An epoch announcement that this node rejected, with the reason and the time of the rejection.</summary>
    private sealed record Doubted(SiteEpoch Epoch, string Reason, long At);

    /// <summary>
    /// Tracks this node's requests to be added to the catalogue, until its entry appears. <c>Answers</c> is how many of them the leader
    /// site has answered, and <c>At</c> is the timestamp of the last answer.
    /// </summary>
    private sealed record Unrecorded(int Answers, long At);
}
