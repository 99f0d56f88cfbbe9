using Regatta.Server.Catalogue;

namespace Regatta.Server.Kv.Quotas;

/// <summary>Caches the quotas stored in the catalogue, and reloads them on first use after it changes. Thread-safe.</summary>
internal sealed class QuotaCache(TableCatalogue catalogue)
{
    private volatile Entry? _entry;

    public QuotaSet Current
    {
        get
        {
            CataloguePlace place = catalogue.Place;
            if (_entry is not { } entry || entry.Place != place)
                _entry = entry = new Entry(place, catalogue.Read(QuotaRecords.Read));
            return entry.Quotas;
        }
    }

    /// <summary>The cached quotas, and the catalogue version seen just before they were read.</summary>
    private sealed record Entry(CataloguePlace Place, QuotaSet Quotas);
}
