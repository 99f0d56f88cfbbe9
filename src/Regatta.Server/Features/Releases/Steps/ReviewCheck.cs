using Google.Protobuf;
using Regatta.Protocol.Channels;
using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;

namespace Regatta.Server.Features.Releases.Steps;

/// <summary>Refuses a step if another step has changed its effect since the caller reviewed it.</summary>
internal static class ReviewCheck
{
    public static void ThrowIfOutdated(IMessage request, Decision decision)
    {
        long reviewed = request switch
        {
            StartReleaseRequest start => start.ReviewedEvent,
            RollbackRequest rollback => rollback.ReviewedEvent,
            ReleaseStepRequest step => step.ReviewedEvent,
            _ => 0,
        };
        // Automatic steps do not count, so that a release that advances quickly cannot outrun its rollback.
        if (reviewed != 0
            && (reviewed > decision.Log[^1].Sequence || decision.Log.Any(entry => entry.Sequence > reviewed && entry.HasAuthor)))
        {
            throw new ServerException(
                ErrorKind.Aborted,
                $"the release log of table '{decision.Table}' has changed since your review; nothing was changed; review it again",
                WriteOutcome.NotApplied);
        }
    }
}
