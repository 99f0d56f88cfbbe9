using System.Globalization;
using Google.Protobuf.WellKnownTypes;
using Grpc.Core;
using Regatta.Api.Transport;
using Regatta.Protocol.V1;
using Regatta.Server.Access;
using Regatta.Server.Operations.Diagnostics;
using Regatta.Server.Options;
using Regatta.Server.Peers;

namespace Regatta.Api.V1;

/// <summary>One configuration option of this node with its effective value as text, for the status reply. Secrets are masked.</summary>
/// <param name="Type">The type of the value, such as "flag" or "number".</param>
internal sealed record EffectiveNodeOption(string Name, string Type, string Text);

/// <summary>The sources of the metrics and the log in a status reply.</summary>
/// <param name="ReadMetricsAsync">Returns null if the exporter fails.</param>
internal sealed record NodeDiagnostics(Func<Task<string?>> ReadMetricsAsync, Func<string[]> ReadLog);

internal sealed class ClusterService(
    NodeAdminClient nodes, NodeStatusHandler status, Authorizer access, ServerOptions options,
    Func<IEnumerable<EffectiveNodeOption>> config, NodeDiagnostics diagnostics)
    : Cluster.ClusterBase
{
    public override async Task<MemberListResponse> MemberList(MemberListRequest request, ServerCallContext context)
    {
        access.AuthorizeListing(IncomingGrpcCall.Of(context));
        return new() { Cluster = options.ClusterName, Members = { await nodes.DescribeAllAsync(context.CancellationToken) } };
    }

    public override async Task<StatusResponse> Status(StatusRequest request, ServerCallContext context)
    {
        StatusResponse reply = status.Describe(IncomingGrpcCall.Of(context));
        if (request.Config)
            reply.Config = new Struct { Fields = { config().ToDictionary(static option => option.Name, ToProtobufValue) } };
        if (request.Diagnostics)
        {
            reply.Metrics = await diagnostics.ReadMetricsAsync() ?? "";
            reply.Log.AddRange(diagnostics.ReadLog());
        }

        return reply;
    }

    private static Value ToProtobufValue(EffectiveNodeOption option) => option.Type switch
    {
        "flag" => Value.ForBool(option.Text == "true"),
        "number" or "bytes" => Value.ForNumber(double.Parse(option.Text, CultureInfo.InvariantCulture)),
        _ => Value.ForString(option.Text),
    };
}
