using Grpc.Core;
using Regatta.Api.Messages;
using Regatta.Protocol.Channels;
using Regatta.Protocol.Replication;
using Regatta.Security;
using Regatta.Server;
using Regatta.Server.Leadership;
using Regatta.Server.Options;

namespace Regatta.Api.RemoteSites;

/// <summary>The client of replication.v1.Invitations. Each request has a connection of its own, without a client certificate.</summary>
internal sealed class GrpcInvitationClient(ServerOptions options, TimeProvider time, OpenChannel? openChannel)
{
    /// <inheritdoc cref="Server.Membership.Joining.RedeemCall"/>
    public async Task<RedeemResponse> RedeemAsync(
        Uri node, RedeemRequest request, CertificateStore trusted, CancellationToken cancellationToken)
    {
        using ChannelSet channel = LeaderSiteChannelFactory.Open(
            [node], (int)options.ReplicationMaxReceiveBytes, firstIndex: 0, slowPings: false, trusted, options, time, openChannel);
        try
        {
            return await new Invitations.InvitationsClient(channel.Current.Invoker).RedeemAsync(
                request, deadline: (time.GetUtcNow() + RoundTripTracker.MaxTimeout).UtcDateTime, cancellationToken: cancellationToken);
        }
        catch (RpcException e)
        {
            cancellationToken.ThrowIfCancellationRequested();
            throw new ServerException(V1Errors.FromRpcException(e).Kind, LeaderSiteChannelFactory.DescribeFailure(e, node));
        }
    }
}
