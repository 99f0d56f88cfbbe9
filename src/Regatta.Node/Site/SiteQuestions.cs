using Google.Protobuf;
using Regatta.Protocol.Peer;
using Regatta.RaftLog;
using Regatta.Tables;

namespace Regatta.Node;

/// <summary>Questions to other nodes of the site that nobody waits for long.</summary>
internal static class SiteQuestions
{
    /// <returns>Null: there was no answer in time.</returns>
    /// <exception cref="OperationCanceledException">The caller's deadline has passed.</exception>
    public static async Task<NodeResponse?> AskSoonAsync(this ISiteLink link, long node, NodeRequest question, TimeSpan patience, TimeProvider time, CancellationToken deadline)
    {
        using TimeLimit limit = new(patience, time, deadline);
        try
        {
            return NodeResponse.Parser.ParseFrom((await link.AskAsync(node, question.ToByteArray(), limit.Token)).Span);
        }
        catch (Exception e) when (e is IOException or InvalidProtocolBufferException or OperationCanceledException)
        {
            deadline.ThrowIfCancellationRequested();
            return null;
        }
    }
}
