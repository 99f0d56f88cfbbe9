using Google.Protobuf;
using Regatta.Replication;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Leadership;

/// <summary>The checks that the handlers of other sites' requests share.</summary>
internal static class SiteRequests
{
    public static void ThrowIfOtherDeployment(this TableCatalogue catalogue, ByteString history)
    {
        if (CommandProtoMapper.Id(history) != catalogue.HistoryId)
            throw catalogue.OtherDeploymentError();
    }

    public static ServerException OtherDeploymentError(this TableCatalogue catalogue) => ServerError.FailedPrecondition(
        $"the request reached a site of another deployment (id {catalogue.HistoryId:N}); "
            + "either the calling site's replication.leader-address is wrong, "
            + "or one of the two sites was recreated with empty data directories").ToException();

    /// <summary>Runs a handler, and refuses the request as invalid if one of its fields cannot be decoded.</summary>
    public static async Task<TReply> MapInvalidDataAsync<TReply>(Func<Task<TReply>> handler)
    {
        try
        {
            return await handler();
        }
        catch (InvalidDataException e)
        {
            throw ServerError.Invalid(e.Message).ToException();
        }
    }
}
