using System.Runtime.CompilerServices;
using Regatta.Cli.Output;
using Regatta.Client;
using Regatta.Protocol.V1;

namespace Regatta.Cli.Commands.Kv;

internal static class RangePrinter
{
    /// <summary>Prints the range, and returns the number of keys found.</summary>
    public static async Task<long> PrintAsync(RegattaClient client, RangeRequest request, KeyValuePrinter printer, CancellationToken token)
    {
        long keyCount = 0;
        await foreach (RangeResponse page in ReadPagesAsync(client, request, token))
        {
            keyCount += page.Kvs.Count;
            await printer.PrintPageAsync(page, token);
        }
        await printer.CompleteAsync(token);
        return keyCount;
    }

    // A single key needs only one response. A range is streamed in pages that are all from the same revision.
    private static async IAsyncEnumerable<RangeResponse> ReadPagesAsync(
        RegattaClient client, RangeRequest request, [EnumeratorCancellation] CancellationToken token)
    {
        if (request.RangeEnd.IsEmpty)
        {
            yield return await client.Kv.RangeAsync(request, token);
            yield break;
        }
        await foreach (RangeResponse page in client.Kv.IterateAsync(request, token))
            yield return page;
    }
}
