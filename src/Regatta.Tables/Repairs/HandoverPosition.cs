using Regatta.Core;
using Regatta.Core.Codecs;

namespace Regatta.Tables.Repairs;

/// <summary>
/// What a snapshot must have reached to contain a log that ends with a handover and the changes replicated since. The revision of the
/// handover itself can only be overestimated from the log, and an idle table would never reach that estimate.
/// </summary>
internal readonly record struct HandoverPosition(SiteEpoch Epoch, long Revision)
{
    /// <summary>Returns the position after one more entry. Null unless a handover follows all of the site's own writes.</summary>
    public static HandoverPosition? After(HandoverPosition? position, EntryReader entry, in AppliedState flushed)
    {
        while (entry.TryRead(out TableCommand? command))
        {
            position = command switch
            {
                EpochCommand marker when marker.Epoch > (position?.Epoch ?? flushed.Epoch) => new(marker.Epoch, flushed.Revision),
                ReplicatedBatch batch => position?.AtLeast(batch.BaseRevision + batch.Commands.Length),
                InstallCommand install => position?.AtLeast(install.Revision),
                EpochCommand or CompactCommand or GrantLeaseCommand or CheckpointLeasesCommand or MarkRetiringCommand => position,
                _ => null,
            };
        }

        return position;
    }

    private HandoverPosition AtLeast(long revision) => this with { Revision = Math.Max(Revision, revision) };
}
