using System.Collections.Concurrent;
using System.Collections.Immutable;
using System.Runtime.CompilerServices;
using Google.Protobuf;
using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Protocol.Replication;
using Regatta.Replication;
using Regatta.Replication.Pull;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Options;
using Regatta.Server.Peers;

namespace Regatta.Server.Leadership;

/// <summary>
/// Exchanges the latest epoch, which names the leader site, with the nodes of other sites. This is how a former leader site learns that it
/// was replaced, and how follower sites find the new one. Thread-safe.
/// </summary>
/// <remarks>
/// <c>GossipScheduler</c> chooses which nodes of the <see cref="SiteNodeRegistry"/> to contact. If a node's site has the right to lead, the
/// node signs and announces the epoch that its catalogue holds. Other nodes forward the last announcement that they accepted.
/// </remarks>
internal sealed partial class EpochGossip(
    SiteLeadership leadership, TableCatalogue catalogue, SiteNodeRegistry registry, IRemoteSiteClient sites, NodeAddresses localAddresses,
    TimeProvider time, PromotionRights rights, EpochAnnouncementStore announcements, RoundTripTracker trips, WitnessLease lease,
    EpochConflictTracker conflicts, ILogger<EpochGossip> logger)
{
    // This node asks the leader site to record its address in the catalogue. If the record is still missing after this many answered
    // requests, the node assumes a refusal and retries less often.
    private const int RegistrationAttemptsBeforeBackoff = 10;

    private static readonly TimeSpan RegistrationBackoff = TimeSpan.FromSeconds(30);
    private static readonly TimeSpan ExchangeTimeout = TimeSpan.FromSeconds(1);
    private static readonly TimeSpan AnnouncementTimeout = TimeSpan.FromSeconds(5);

    // How long to cache the result of verifying an epoch announcement. The warning about a rejected announcement is shown for twice as
    // long.
    private static readonly TimeSpan VerificationCacheTtl = TimeSpan.FromMinutes(1);

    // For each address that this node has called: the site that last answered there, and when.
    private readonly ConcurrentDictionary<Uri, (ByteString? Site, long At)> _lastResponses = new();

    private volatile VerifiedAnnouncement? _verifiedAnnouncement = LoadSignedAnnouncement(announcements);

    private volatile RejectedAnnouncement? _rejectedAnnouncement;
    private volatile PendingRegistration? _pendingRegistration;
    private volatile StrongBox<long>? _foreignContactAt;

    /// <summary>
    /// Whether this node has registered with the leader site and is waiting for its entry to appear in the local catalogue.
    /// </summary>
    public bool IsRegistrationPending => _pendingRegistration is not null;

    /// <summary>
    /// Whether this leader site might have lost its data and restarted with empty disks. True if its catalogue lists no sites, yet a site
    /// with a different history id has recently contacted it. That site might have been its follower before the loss.
    /// </summary>
    public bool MayHaveLostDisks =>
        _foreignContactAt is { } last && time.GetElapsedTime(last.Value) < 2 * VerificationCacheTtl && leadership.IsLeaderSite
        && registry.RegisteredNodes().IsEmpty;

    /// <summary>Tells this process apart from a clone of the node, and from its earlier starts.</summary>
    public ulong ProcessInstanceId { get; } = (ulong)Random.Shared.NextInt64(1, long.MaxValue);

    /// <summary>
    /// Returns warnings for the operator about rejected promotions, and about problems that could affect a future promotion.
    /// </summary>
    public IEnumerable<string> GetWarnings()
    {
        if (_rejectedAnnouncement is { } rejected && rejected.Epoch > leadership.LatestEpoch
            && time.GetElapsedTime(rejected.RejectedAt) < 2 * VerificationCacheTtl)
        {
            yield return $"another site claims to lead in epoch {rejected.Epoch.Number}, which this site does not accept: "
                + $"{rejected.Reason}. Unless an administrator has promoted that site, treat it as compromised: see `regatta site forget`";
        }

        if (_pendingRegistration is { AnsweredAttemptCount: >= RegistrationAttemptsBeforeBackoff } && !leadership.IsLeaderSite
            && !registry.FollowsOwnAddress && !registry.IsAddressRegistered)
        {
            yield return "the leader site has not recorded this node's address: check that its certificate names the site, that no other "
                + "site has the address, that no second machine runs as this node, that site-name is printable, "
                + "that the leader site does not hold writes, "
                + "and that each relay on the way has all tables and the right 'forward' ('promote' for a standby)";
        }

        if (leadership.Upstream.Relay is { } relay && HasPromoteRight() && HasUntrustedNode(relay.Id))
        {
            yield return $"this site has the right 'promote', but follows the relay '{relay.Name}', "
                + "which lacks it and could forge this site's data and rules. Change replication.leader-address";
        }

        SiteNodeRecord[] followers =
            leadership.IsLeaderSite ? [.. registry.AddressableNodes().Where(node => node.Site != leadership.SiteId)] : [];
        if (followers.Length == 0)
            yield break;
        if (!followers.Any(rights.MayLead))
            yield return "no follower site may be promoted if this site is lost: grant 'promote' to a follower site that you fully trust";
        if (rights.CheckPromoteRight(rights.LocalIdentity) is { } error)
            yield return $"other sites would not follow this one after `regatta site recover`: {error.Message}";
    }

    /// <returns>The other node's answer, already processed by this node. Null if the leader site has no epochs.</returns>
    /// <exception cref="LeaderSiteException">The other node refuses the call, or does not answer.</exception>
    /// <exception cref="InvalidDataException">The answer is malformed.</exception>
    public async Task<Meeting?> ExchangeWithAsync(Uri node, CancellationToken cancellationToken)
    {
        if (!catalogue.UpstreamKind.HasEpochs)
            return null;
        Meeting response = await sites.GossipAsync(node, CreateMessage(), cancellationToken);
        // A site can register ever new addresses.
        if (_lastResponses.Count > RoundTripTracker.MaxTrackedAddresses)
            _lastResponses.Clear();
        _lastResponses[node] = (response.Node is { Site.Length: 16 } other ? other.Site : null, time.GetTimestamp());
        // The peer might report that witnesses are configured although this site knows of none. Believe that only if the peer's site has
        // the right to be promoted, because needing witnesses can block this site's writes.
        if (response is { NeedsWitnesses: true, Witnesses: { } witnesses } && lease.Witnesses is null
            && registry.AddressableNodes().Any(record => record.Address == SiteAddress.Format(node) && rights.MayLead(record)))
            lease.RecordRemoteWitnesses(witnesses);
        return AdoptAnnouncedEpoch(response);
    }

    /// <summary>
    /// Exchanges epochs with these nodes once. Waits at most a second, but answers that arrive later are still processed.
    /// </summary>
    public Task ExchangeAsync(IEnumerable<Uri> nodes, CancellationToken cancellationToken) =>
        Task.WhenAll(
            nodes.Select(node => trips.CallAsync(node, ExchangeTimeout, token => ExchangeWithAsync(node, token), cancellationToken)));

    /// <summary>
    /// Announces the catalogue's current epoch to the given nodes. Waits up to five seconds for their answers, or longer on slow links.
    /// </summary>
    /// <returns>The addresses of the nodes that have not confirmed the announced epoch or a later one.</returns>
    public async Task<IEnumerable<string>> AnnounceAsync(Uri[] nodes, CancellationToken cancellationToken)
    {
        SiteEpoch epoch = catalogue.Epoch;
        Meeting?[] responses = await Task.WhenAll(nodes.Select(node => trips.CallAsync(
            node, trips.GetTimeout(node, AnnouncementTimeout, trips: 4), token => ExchangeWithAsync(node, token), cancellationToken)));
        return nodes.Where((_, index) => responses[index] is not { } response || CommandProtoMapper.FromProto(response.Epoch) < epoch)
            .Select(SiteAddress.Format);
    }

    /// <summary>
    /// Ensures that the catalogue lists this node. Even a node without an address is registered, so that its site is still known after a
    /// promotion.
    /// </summary>
    /// <param name="checksIdentity">Whether to also check that the registered identity matches the node's current certificate.</param>
    public async Task EnsureRegisteredAsync(bool checksIdentity, CancellationToken cancellationToken)
    {
        if (registry.IsRegistered(checksIdentity) || !localAddresses.ArePortsBound)
            _pendingRegistration = null;
        else if (!leadership.IsLeaderSite && !sites.LeaderSiteAddresses.IsEmpty)
            await RequestRegistrationAsync(cancellationToken);
        else if (leadership.IsLeaderSite && (HasOtherSites() || MustRegisterCopyId()))
            await registry.RegisterSelfAsync(cancellationToken);

        bool HasOtherSites() => registry.RegisteredNodes().Any(node => node.Site != leadership.SiteId);

        // Otherwise each start would take this site's promotion for a replayed one, even if the other sites were forgotten.
        bool MustRegisterCopyId() => !registry.IsCopyIdRegistered && catalogue.Epoch.Number > 0;
    }

    /// <param name="path">
    /// The sending site, followed by the relays that forwarded the message. See <see cref="Call.ForwardingPath"/>.
    /// </param>
    /// <exception cref="InvalidDataException">The message is malformed.</exception>
    public async Task<Meeting> HandleAsync(Meeting remote, IReadOnlyList<Caller> path, CancellationToken cancellationToken)
    {
        if (CommandProtoMapper.Id(remote.HistoryId) != catalogue.HistoryId)
        {
            _foreignContactAt = new(time.GetTimestamp());
            return new Meeting();
        }

        AdoptAnnouncedEpoch(remote);
        Caller? identity = path is [var first, ..] ? first : null;
        // Registering publishes the sender's address to all sites, and a relay could forge the sender's identity. So if that identity has
        // the right to be promoted, require every relay on the path to have that right too.
        bool isPathTrusted = rights.CheckPromoteRight(identity) is not null || path.All(site => rights.CheckPromoteRight(site) is null);
        if (leadership.IsLeaderSite && isPathTrusted && remote.Node is { } node)
            await registry.RegisterAsync(node, identity, rights.FindUntrustedRelay(remote, path), cancellationToken);
        return CreateMessage();
    }

    /// <summary>
    /// Replies to gossip from a site that lacks the right to follow this one. The reply still includes the latest epoch, because the caller
    /// might be a former leader site that needs to learn that it was replaced.
    /// </summary>
    /// <returns>Null if the caller belongs to another deployment.</returns>
    public Meeting? HandleUnauthorized(Meeting remote)
    {
        if (remote.HistoryId != CommandProtoMapper.Id(catalogue.HistoryId))
            return null;
        AdoptAnnouncedEpoch(remote);
        Meeting local = CreateMessage();
        if (CommandProtoMapper.FromProto(local.Epoch) > CommandProtoMapper.FromProto(remote.Epoch))
            return new Meeting(local) { Node = null };
        return new Meeting
        {
            HistoryId = local.HistoryId,
            Epoch = local.Epoch,
            Witnesses = local.Witnesses,
            NeedsWitnesses = local.NeedsWitnesses,
            ListsRevisionsForLeaderSite = true,
        };
    }

    /// <summary>Whether a site has recently answered this node's gossip at one of its advertised addresses.</summary>
    public bool HasResponded(Guid site, TimeSpan within) => registry.AddressesOf(site).Any(address =>
        _lastResponses.TryGetValue(address, out var last) && last.Site == CommandProtoMapper.Id(site)
            && time.GetElapsedTime(last.At) < within);

    /// <summary>Returns the replication URLs of the leader site, followed by those of other sites that have the right to lead.</summary>
    public IEnumerable<Uri> PromotableSiteAddresses() => sites.LeaderSiteAddresses.Union(
        registry.AddressableNodes().Where(node => node.Site != leadership.SiteId && rights.MayLead(node))
            .Select(static node => new Uri(node.Address)));

    private async Task RequestRegistrationAsync(CancellationToken cancellationToken)
    {
        if (!catalogue.UpstreamKind.HasEpochs
            || (_pendingRegistration is { AnsweredAttemptCount: >= RegistrationAttemptsBeforeBackoff } last
                && time.GetElapsedTime(last.LastResponseAt) < RegistrationBackoff))
            return;
        using TimeLimit limit = new(RoundTripTracker.MaxTimeout, time, cancellationToken);
        try
        {
            AdoptAnnouncedEpoch(await sites.RegisterAsync(rights.SignRegistration(CreateMessage()), limit.Token));
            _pendingRegistration = new PendingRegistration((_pendingRegistration?.AnsweredAttemptCount ?? 0) + 1, time.GetTimestamp());
        }
        catch (Exception e) when (e is LeaderSiteException or OperationCanceledException or InvalidDataException)
        {
            // Ignore the failure. The next gossip round retries the registration.
            cancellationToken.ThrowIfCancellationRequested();
        }
    }

    private static VerifiedAnnouncement? LoadSignedAnnouncement(EpochAnnouncementStore store)
    {
        if (store.StoredAnnouncement is not { Signature.IsEmpty: false } stored)
            return null;
        return new(CommandProtoMapper.FromProto(stored.Epoch), stored, VerifiedAt: null);
    }

    private bool HasPromoteRight() => rights.LocalIdentity is { } self && rights.CheckPromoteRight(self) is null;

    private bool HasUntrustedNode(Guid site) => registry.AddressableNodes().Any(node => node.Site == site && !rights.MayLead(node));

    private bool WasRecentlyVerified(SiteEpoch epoch, Meeting remote)
    {
        if (_verifiedAnnouncement is not { VerifiedAt: { } verifiedAt } verified)
            return false;
        bool isSame = verified.Epoch == epoch && verified.Message.LeaderAddresses.Equals(remote.LeaderAddresses);
        return isSame && time.GetElapsedTime(verifiedAt) < VerificationCacheTtl;
    }

    /// <summary>Verifies the epoch that another node has announced, and adopts it unless it is invalid or outdated.</summary>
    /// <returns>The message that was passed in, whether or not its epoch was accepted.</returns>
    private Meeting AdoptAnnouncedEpoch(Meeting remote)
    {
        SiteEpoch epoch = CommandProtoMapper.FromProto(remote.Epoch);
        if (!SiteState.IsAnnounceable(epoch) || epoch < leadership.LatestEpoch)
            return remote;
        if (CommandProtoMapper.Id(remote.HistoryId) != catalogue.HistoryId || WasRecentlyVerified(epoch, remote))
            return remote;
        Meeting announcement = EpochAnnouncementStore.ExtractAnnouncement(remote);
        if ((rights.VerifyAnnouncement(announcement) ?? CheckWitnessBypass(epoch, remote)) is { } problem)
        {
            RecordRejection(epoch, problem);
            return remote;
        }

        announcements.Save(announcement);
        leadership.Apply(EpochAnnouncementStore.ToEvent(announcement));
        if (!remote.Signature.IsEmpty && epoch == leadership.LatestEpoch)
            _verifiedAnnouncement = new VerifiedAnnouncement(epoch, announcement, time.GetTimestamp());
        return remote;
    }

    /// <summary>
    /// Checks whether the promotion that began a new epoch bypassed the witnesses. A valid promotion always announces a new version of the
    /// witness set, even if it removes all witnesses. So an epoch that comes with an older version than ours must be rejected.
    /// </summary>
    /// <returns>The reason to reject the epoch, or null if there is none.</returns>
    private string? CheckWitnessBypass(SiteEpoch epoch, Meeting remote)
    {
        const string Reason = $"was promoted without knowing of the witnesses. To make it follow, {EpochConflictTracker.Advice}";
        if (epoch <= leadership.LatestEpoch || !lease.IsEnforced || !(remote.Witnesses ?? new()).IsOlderThan(lease.StoredWitnesses.Set))
            return null;
        conflicts.Record($"site {catalogue.GetSiteName(epoch.Site)} {Reason}", epoch.Number);
        return $"it {Reason}";
    }

    private void RecordRejection(SiteEpoch epoch, string reason)
    {
        if (epoch <= leadership.LatestEpoch
            || (_rejectedAnnouncement is { } last && time.GetElapsedTime(last.RejectedAt) < VerificationCacheTtl))
            return;
        _rejectedAnnouncement = new RejectedAnnouncement(epoch, reason, time.GetTimestamp());
        LogDoubted(epoch.Number, reason);
    }

    private Meeting CreateMessage()
    {
        SiteEpoch latest = leadership.LatestEpoch;
        Uri? address = localAddresses.ReplicationUrl;
        Meeting message = new()
        {
            HistoryId = CommandProtoMapper.Id(catalogue.HistoryId),
            Epoch = CommandProtoMapper.ToProto(latest),
            // Do not describe this node until its port is bound. Its address would be empty, and the leader site would erase the address
            // that it has stored.
            Node = localAddresses.ArePortsBound ? new SiteNode(registry.Self) { ProcessId = ProcessInstanceId } : null,
        };
        bool shouldSign = latest.Number > 0 && latest == catalogue.Epoch && rights.CheckPromoteRight(rights.LocalIdentity) is null;
        if (!shouldSign && _verifiedAnnouncement is { } verified && verified.Epoch == latest)
            return new Meeting(verified.Message) { Node = message.Node };
        ImmutableArray<Uri> addresses = registry.AddressesOf(latest.Site);
        if (addresses.IsEmpty)
        {
            bool isOwnEpoch = latest.Site == leadership.SiteId;
            addresses = isOwnEpoch && address is not null ? [address] : leadership.Current.AnnouncedLeaderSiteAddresses;
        }

        message.LeaderAddresses.AddRange(addresses.Select(SiteAddress.Format));
        if (latest != catalogue.Epoch)
        {
            message.Witnesses = announcements.StoredAnnouncement?.Witnesses;
        }
        else if (lease.StoredWitnesses.Set is { Epoch: not null } set)
        {
            message.Witnesses = new WitnessSet { Epoch = set.Epoch, Version = set.Version };
            message.NeedsWitnesses = lease.IsEnforced;
        }

        if (shouldSign)
            rights.Sign(message);
        return message;
    }

    [LoggerMessage(LogLevel.Warning, "Announcement of epoch {Epoch} ignored: {Reason}")]
    private partial void LogDoubted(long epoch, string reason);

    /// <summary>
    /// A signed epoch announcement that this node accepted. <c>VerifiedAt</c> is when it was verified, or null if it was loaded from disk.
    /// </summary>
    private sealed record VerifiedAnnouncement(SiteEpoch Epoch, Meeting Message, long? VerifiedAt);

    private sealed record RejectedAnnouncement(SiteEpoch Epoch, string Reason, long RejectedAt);

    private sealed record PendingRegistration(int AnsweredAttemptCount, long LastResponseAt);
}
