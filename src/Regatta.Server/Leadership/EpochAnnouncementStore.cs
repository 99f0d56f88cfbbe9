using System.Text;
using Google.Protobuf;
using Microsoft.Extensions.Logging;
using Regatta.Protocol.Replication;
using Regatta.Replication;
using Regatta.Server.Options;
using Regatta.Storage.DataDirectory;
using Regatta.Storage.Files;

namespace Regatta.Server.Leadership;

/// <summary>
/// Persists the latest epoch announcement that this node has accepted. The announcement names the leader site, so a former leader site
/// still knows after a restart that it was replaced. The node can also keep forwarding the signed announcement. Thread-safe.
/// </summary>
internal sealed partial class EpochAnnouncementStore(NodeDirectory directory, ILogger<EpochAnnouncementStore> logger)
{
    private const int MaxAnnouncementBytes = 32 << 10;

    private readonly Lock _gate = new();

    public Meeting? StoredAnnouncement { get; private set; } = Read(directory.AnnouncedEpochPath);

    /// <summary>Returns the part of a message that a node keeps and passes on. Any site can pad what the signature leaves out.</summary>
    /// <exception cref="InvalidDataException">The announcement is too large.</exception>
    public static Meeting ExtractAnnouncement(Meeting message)
    {
        Meeting announcement = new()
        {
            HistoryId = message.HistoryId,
            Epoch = CommandProtoMapper.ToProto(CommandProtoMapper.FromProto(message.Epoch)),
            LeaderAddresses = { message.LeaderAddresses },
            Signer = message.Signer,
            Signature = message.Signature,
            Witnesses = message.Witnesses,
            NeedsWitnesses = message.NeedsWitnesses,
        };
        if (announcement.CalculateSize() <= MaxAnnouncementBytes)
            return announcement;
        throw new InvalidDataException($"the announcement of the leader site is larger than {MaxAnnouncementBytes} bytes");
    }

    /// <summary>The announcement must already have been verified.</summary>
    public static SiteEvent.EpochAnnounced ToEvent(Meeting announcement) => new(
        CommandProtoMapper.FromProto(announcement.Epoch),
        [.. announcement.LeaderAddresses.Select(static text => SiteAddress.TryParse(text, out Uri? url) ? url : null).OfType<Uri>()]);

    /// <summary>
    /// Durably stores an announcement of which site leads, if it supersedes the stored one. If the write fails, logs the error instead of
    /// throwing.
    /// </summary>
    public void Save(Meeting announcement)
    {
        lock (_gate)
        {
            if (StoredAnnouncement is { } stored && !Supersedes(announcement, stored))
                return;
            Meeting copy = new(announcement) { Node = null };
            try
            {
                MirroredFile.Write(directory.AnnouncedEpochPath, Encoding.UTF8.GetBytes(JsonFormatter.Default.Format(copy)));
                StoredAnnouncement = copy;
            }
            catch (Exception e) when (e is IOException or UnauthorizedAccessException)
            {
                // Do not throw: a replaced leader site must stop accepting writes even if the announcement cannot be stored.
                LogNotStored(e.Message);
            }
        }
    }

    /// <summary>
    /// Stores that this site leads in an epoch, before it accepts writes. Until the catalogue is flushed, only the Raft log says so
    /// otherwise, and a node that lost its log would take itself for a follower. That flush also makes up for a failure here.
    /// </summary>
    /// <param name="epoch">0 creates the file at a site that does not lead, so that a missing file always means a loss.</param>
    public void SavePromotion(long epoch)
    {
        try
        {
            directory.SetPromotedEpoch(epoch);
        }
        catch (Exception e) when (e is IOException or UnauthorizedAccessException)
        {
            LogNotStored(e.Message);
        }
    }

    private static bool Supersedes(Meeting announcement, Meeting stored) =>
        CommandProtoMapper.FromProto(announcement.Epoch).CompareTo(CommandProtoMapper.FromProto(stored.Epoch)) switch
        {
            0 when announcement.Signature.IsEmpty != stored.Signature.IsEmpty => stored.Signature.IsEmpty,
            0 => announcement.LeaderAddresses.Count > 0 && !announcement.LeaderAddresses.Equals(stored.LeaderAddresses),
            var order => order > 0,
        };

    public static Meeting? Read(string path)
    {
        try
        {
            return File.Exists(path) ? Meeting.Parser.ParseJson(File.ReadAllText(path)) : null;
        }
        catch (Exception e) when (e is InvalidJsonException or InvalidProtocolBufferException)
        {
            throw new InvalidDataException($"{path} is damaged. Delete it and its mirror; the node then asks which site leads.", e);
        }
    }

    [LoggerMessage(LogLevel.Warning, "Announcement of an epoch not stored, so a restart would forget it: {Reason}")]
    private partial void LogNotStored(string reason);
}
