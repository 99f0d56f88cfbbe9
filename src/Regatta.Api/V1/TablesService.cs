using System.Globalization;
using Grpc.Core;
using Regatta.Api.Transport;
using Regatta.Protocol.V1;
using Regatta.Server.Operations.Admin;

namespace Regatta.Api.V1;

internal sealed class TablesService(TableAdmin tables) : Protocol.V1.Tables.TablesBase
{
    public override async Task<CreateTableResponse> Create(CreateTableRequest request, ServerCallContext context) =>
        new() { Id = FormatId(await tables.CreateAsync(IncomingGrpcCall.Of(context), request.Name)) };

    public override async Task<DeleteTableResponse> Delete(DeleteTableRequest request, ServerCallContext context)
    {
        await tables.DeleteAsync(IncomingGrpcCall.Of(context), request.Name);
        return new DeleteTableResponse();
    }

    public override async Task<ListTablesResponse> List(ListTablesRequest request, ServerCallContext context) => new()
    {
        Tables =
        {
            (await tables.ListAsync(IncomingGrpcCall.Of(context)))
                .Select(static table => new TableInfo { Name = table.Name, Id = FormatId(table.GroupId) }),
        },
    };

    private static string FormatId(long groupId) => groupId.ToString(CultureInfo.InvariantCulture);
}
