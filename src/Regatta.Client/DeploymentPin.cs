using Google.Protobuf;
using Grpc.Core;
using Regatta.Protocol.Channels;

namespace Regatta.Client;

/// <summary>
/// Ties a session to the deployment from which its owner has copied a table, so that an unrelated store at the same address cannot replace
/// that copy. The session moves to another deployment only if that has restored the table from a backup, or if an operator accepts it.
/// </summary>
/// <param name="DescribeAcceptance">Says how an operator accepts a deployment, as a hint.</param>
internal sealed record DeploymentPin(ByteString Table, Func<Guid, string> DescribeAcceptance)
{
    public Func<Guid, bool> IsAccepted { get; init; } = static _ => false;

    /// <param name="refusal">The other deployment's refusal of the session. A node of 1.0.0-rc.3 never reports a restore.</param>
    public bool AllowsMove(Guid from, Guid to, RpcException refusal)
    {
        bool isRestored = ErrorDetails.Of(refusal).Metadata.GetValueOrDefault(ErrorDetails.RestoredFromKey) == from.ToString("N");
        return isRestored || IsAccepted(to);
    }

    public RegattaException CreateError(Guid own, Guid other)
    {
        Status status = new(
            StatusCode.FailedPrecondition,
            $"the local copy is from deployment {own:N}, but the node belongs to another deployment, {other:N}, "
            + $"which has not restored table {Table.ToStringUtf8()} from a backup of the first");
        return new RegattaException(
            FailureKind.Refused, status.StatusCode, status.Detail,
            $"check the endpoints and the node's volume, or restore a backup there; to use its data instead, {DescribeAcceptance(other)}",
            new RpcException(status, [ErrorDetails.Trailer(status, ErrorReasons.OtherDeployment)]));
    }
}
