using Grpc.Core;
using Regatta.Api.Transport;
using Regatta.Protocol.Replication;
using Regatta.Server.Sites.Joining;

namespace Regatta.Api.Replication;

/// <summary>Implements the gRPC service replication.v1.Invitations, at which the nodes of new sites redeem their join tokens.</summary>
internal sealed class InvitationsService(JoinTokenRedemption tokens) : Invitations.InvitationsBase
{
    public override Task<RedeemResponse> Redeem(RedeemRequest request, ServerCallContext context) =>
        tokens.RedeemAsync(IncomingGrpcCall.Of(context), request);
}
