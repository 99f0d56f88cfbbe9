using Grpc.Core;
using Regatta.Api.Transport;
using Regatta.Protocol.Replication;
using Regatta.Server.Membership.Joining;

namespace Regatta.Api.Replication;

internal sealed class InvitationsService(JoinTokenRedemption tokens) : Invitations.InvitationsBase
{
    public override Task<RedeemResponse> Redeem(RedeemRequest request, ServerCallContext context) =>
        tokens.RedeemAsync(IncomingGrpcCall.Of(context), request);
}
